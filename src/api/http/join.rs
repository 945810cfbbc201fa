//! The endpoint that joining nodes call. The middleware authenticates it with the join token.

use http::StatusCode;

use super::HandlerResult;
use super::body::JsonBody;
use super::call::Call;

pub(super) async fn join(call: Call, body: JsonBody) -> HandlerResult {
    let response = call.service.join(&call.context(), body.required()?).await?;
    Ok(call.respond(StatusCode::OK, &response))
}
