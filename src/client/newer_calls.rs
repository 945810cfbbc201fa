//! Generates the methods of services that older nodes don't implement.

use tonic::{Code, Status};

/// Like `calls!`, but adds a helpful error message for nodes that don't support `$feature`.
macro_rules! newer_calls {
    ($service:ident, $feature:literal;
     $($(#[$doc:meta])* $call:ident($($effect:expr)?) $name:ident($request:ident) -> $response:ident;)*) => {$(
        $(#[$doc])*
        ///
        /// # Errors
        /// Returns [`Error::Rejected`] or [`Error::NotSent`]. Writes may also return
        /// [`Error::OutcomeUnknown`].
        #[doc = concat!("Nodes that predate ", $feature, " reject the call with `UNIMPLEMENTED`.")]
        pub async fn $name(&self, request: v1::$request) -> Result<v1::$response, Error> {
            let attempt = |link, request| async move {
                let result = $service(link).$name(request).await;
                result.map_err(|status| $crate::newer_calls::explain_unimplemented(status, $feature))
            };
            let response = self.$call($(&$effect,)? request, attempt).await?.into_inner();
            self.seen(response.revision);
            Ok(response)
        }
    )*};
}
pub(crate) use newer_calls;

pub(crate) fn explain_unimplemented(status: Status, feature: &str) -> Status {
    if status.code() != Code::Unimplemented {
        return status;
    }
    let reason = format!("this node's version does not support {feature}; upgrade all nodes");
    Status::with_metadata(Code::Unimplemented, reason, status.metadata().clone())
}
