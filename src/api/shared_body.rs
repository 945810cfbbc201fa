//! Response bodies that are encoded and compressed once for many requests.
//!
//! Writes to other namespaces keep changing a response's revision. The revision is therefore left
//! out of the shared bytes, and each request appends its own.

use bytes::Bytes;
use llm_config_proto::v1;
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::{Context, Encoded, ResolveAnswer, Service};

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
        content_id: &str,
        (source, bytes): (T, usize),
        write: impl FnOnce(&T, &mut Vec<u8>) -> Result<()> + Send + 'static,
    ) -> Result<SharedBody> {
        let (encoding, is_gzip) = self.encoding(bytes);
        let id = Some(format!("{encoding} {content_id}"));
        let encode = move |source: &T| Ok(encoded(bytes, is_gzip, |out| write(source, out))?.bytes);
        let prefix =
            self.service.encode_response(self.context, id, (source, bytes), encode).await?;
        Ok(SharedBody { prefix, is_gzip })
    }

    /// Encodes a resolved namespace with revision 0. See [`Service::encode_resolved`].
    pub(crate) async fn encode_resolved(
        &self,
        result: ResolveAnswer,
        write: fn(v1::ResolveResponse, &mut Vec<u8>) -> Result<()>,
    ) -> Result<SharedBody> {
        let bytes = result.resolution.as_ref().map_or(0, |resolution| resolution.bytes);
        let (encoding, is_gzip) = self.encoding(bytes);
        let encode = move |result: &ResolveAnswer| {
            encoded(bytes, is_gzip, |out| write(convert::resolved(result), out))
        };
        let result = ResolveAnswer { revision: 0, ..result };
        let prefix = self.service.encode_resolved(self.context, result, encoding, encode).await?;
        Ok(SharedBody { prefix, is_gzip })
    }

    /// Returns the name of the encoding for about `bytes` bytes, and whether it is compressed.
    fn encoding(&self, bytes: usize) -> (String, bool) {
        let is_gzip = self.allow_gzip && bytes as u64 >= gzip::SIZE_MIN;
        (format!("{} {is_gzip}", self.format), is_gzip)
    }
}

fn encoded(
    bytes: usize,
    is_gzip: bool,
    write: impl FnOnce(&mut Vec<u8>) -> Result<()>,
) -> Result<Encoded> {
    let mut buffer = Vec::with_capacity(bytes);
    write(&mut buffer)?;
    let (buffer, is_cacheable) =
        if is_gzip { gzip::start(&buffer).map_err(encoding_error)? } else { (buffer, true) };
    // Free the spare capacity, which the cache doesn't count.
    Ok(Encoded { bytes: buffer.into_boxed_slice().into(), is_cacheable })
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
