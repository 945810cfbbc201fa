//! Helpers shared by the gRPC handlers for request contexts, errors and revision metadata.

use llm_config_domain::Clearance;
use llm_config_service::auth::access::Caller;
use llm_config_service::error::{Result, ServiceError};
use llm_config_service::large_reads::LARGE_BYTES;
use llm_config_service::{Context, Service};
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use super::large_response::LargeResponse;
use super::metadata::leader_address;
use super::{REVISION, error, options};

/// The reason for bypassing an approval policy. Only binary metadata can contain UTF-8.
const BYPASS: &str = "x-config-bypass-bin";

#[derive(Clone)]
pub(super) struct Handlers(pub(super) Service);

pub(super) type Reply<T> = Result<Response<T>, Status>;

impl Handlers {
    pub(super) fn open<T>(&self, request: Request<T>) -> Result<(Context, T), Status> {
        let Some(caller) = request.extensions().get::<Caller>() else {
            return Err(
                self.to_status(ServiceError::internal("request bypassed admission control"))
            );
        };
        let context = self.0.context(caller.clone(), options::timeout(request.metadata()));
        let reason = request.metadata().get_bin(BYPASS);
        let clearance =
            reason.map(|reason| Clearance::bypass(&reason.to_bytes().unwrap_or_default()));
        let clearance = self.ok(clearance.transpose().map_err(Into::into))?;
        Ok((Context { clearance, ..context }, request.into_inner()))
    }

    pub(super) fn ok<T>(&self, result: Result<T>) -> Result<T, Status> {
        result.map_err(|error| self.to_status(error))
    }

    /// Like [`read`], but reserves memory if the message is large.
    pub(super) fn large_read<T: prost::Message>(&self, message: T, revision: u64) -> Reply<T> {
        let bytes = message.encoded_len();
        let mut response = read(message, revision);
        if bytes >= LARGE_BYTES {
            let reservation = self.ok(self.0.reserve_response(bytes))?;
            response.extensions_mut().insert(LargeResponse::Reserved(reservation));
        }
        Ok(response)
    }

    pub(super) fn to_status(&self, error: ServiceError) -> Status {
        let mut status = error::status(&error, leader_address(self.0.replica()).as_deref());
        if let Some(revision) = error.revision() {
            status.metadata_mut().insert(REVISION, revision.into());
        }
        status
    }
}

pub(super) fn read<T>(message: T, revision: u64) -> Response<T> {
    let mut response = Response::new(message);
    response.metadata_mut().insert(REVISION, MetadataValue::from(revision));
    response
}
