//! Miscellaneous helpers.

pub mod outbound;
pub mod private_file;
pub mod ticks;
