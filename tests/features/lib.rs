//! Makes `cargo test -p NAME` reuse the dependencies that `make` built.
//!
//! Cargo enables only the features that the selected packages need, so testing one package would
//! compile tokio and everything above it again. This crate has no code. It depends on the libraries
//! that enable the remaining features, and `.ci/layers` checks that none is missing. It is only ever a
//! dev-dependency, so it doesn't affect release binaries or the Rust SDK.
