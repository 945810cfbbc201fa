//! Response bodies that are encoded and compressed once for all concurrent requests.
//!
//! Writes to other namespaces keep changing a response's revision. The revision is therefore left
//! out of the shared bytes, and each request appends its own.

use bytes::Bytes;
use llm_config_proto::v1;
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{Context, ResolveAnswer, Service};

use crate::{convert, gzip};

#[derive(Clone)]
pub(crate) struct SharedBody {
    prefix: Bytes,
    pub(crate) is_gzip: bool,
}

pub(crate) struct Encoder<'a> {
    pub(crate) service: &'a Service,
    pub(crate) context: &'a Context,
    /// Distinguishes different encodings of the same content.
    pub(crate) format: &'static str,
    pub(crate) allow_gzip: bool,
}

impl Encoder<'_> {
    /// Encodes `source`, which has about `bytes` bytes. See [`Service::encode_response`].
    pub(crate) async fn encode<T: Send + Sync + 'static>(
        &self,
        content_id: Option<String>,
        (source, bytes): (T, usize),
        write: impl FnOnce(&T, &mut Vec<u8>) -> Result<()> + Send + 'static,
    ) -> Result<SharedBody> {
        let is_gzip = self.allow_gzip && bytes as u64 >= gzip::SIZE_MIN;
        let id = content_id.map(|id| format!("{} {is_gzip} {id}", self.format));
        let encode = move |source: &T| {
            let mut buffer = Vec::with_capacity(bytes);
            write(source, &mut buffer)?;
            if is_gzip { gzip::start(&buffer).map_err(encoding_error) } else { Ok(buffer) }
        };
        let prefix =
            self.service.encode_response(self.context, id, (source, bytes), encode).await?;
        Ok(SharedBody { prefix, is_gzip })
    }

    /// Encodes a resolved namespace with revision 0. A body with revealed secrets is never shared.
    pub(crate) async fn encode_resolved(
        &self,
        result: ResolveAnswer,
        write: fn(v1::ResolveResponse, &mut Vec<u8>) -> Result<()>,
    ) -> Result<SharedBody> {
        let bytes = result.resolution.as_ref().map_or(0, |resolution| resolution.bytes);
        let content_id = result.revealed.is_empty().then(|| result.digest.clone());
        let source = (ResolveAnswer { revision: 0, ..result }, bytes);
        self.encode(content_id, source, move |result, out| write(convert::resolved(result), out))
            .await
    }
}

impl SharedBody {
    /// Returns the chunks of a body that ends with `suffix`.
    pub(crate) fn finish(self, suffix: Bytes) -> [Bytes; 2] {
        if self.is_gzip { gzip::finish(self.prefix, &suffix) } else { [self.prefix, suffix] }
    }
}

pub(crate) fn encoding_error(error: impl std::fmt::Display) -> ServiceError {
    ServiceError::internal(format!("failed to encode response: {error}"))
}
