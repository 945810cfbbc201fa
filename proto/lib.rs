//! Generated protobuf messages and gRPC services.
//!
//! `llmconfig.v1` is the public API. `llmconfig.internal.v1` is the peer protocol used between
//! cluster nodes.
#![allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::pedantic,
    clippy::allow_attributes_without_reason,
    reason = "generated code; documentation lives in the .proto files"
)]

/// The public API.
pub mod v1 {
    tonic::include_proto!("llmconfig.v1");

    /// Redacts the token string.
    impl std::fmt::Debug for CreateTokenResponse {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.debug_struct("CreateTokenResponse").field("info", &self.info).finish_non_exhaustive()
        }
    }
}

/// The internal peer protocol.
pub mod internal {
    tonic::include_proto!("llmconfig.internal.v1");
}

/// The encoded `FileDescriptorSet` for all services, used for server reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

impl internal::LearnerState {
    /// Returns the name that users see, such as `read_replica`.
    pub fn name(self) -> String {
        self.as_str_name().trim_start_matches("LEARNER_STATE_").to_lowercase()
    }
}
