//! Generates `errors.md` from the error code table.

use llm_config_service::error::codes::CODES;

use super::{check_page, table};

const INTRODUCTION: &str = "\
# Error codes

Every error has a stable `code`. The HTTP API returns it in a problem document (RFC 9457), and the gRPC API returns it
in `google.rpc.ErrorInfo`.

Every error also reports whether you can retry the request (`retryable`) and whether the request may have taken effect
(`applied` is `no` or `unknown`). Base your retry logic on these two fields, because future releases may add codes.

Don't parse error messages, because their wording can change. For an invalid request, `field` identifies the invalid
field, such as `success[7].value`. For a denied request, `action` contains the missing permission, such as `write`.

";

#[test]
fn page_is_up_to_date() {
    let rows = CODES.iter().map(|code| {
        [
            format!("`{}`", code.name),
            format!("{}, `{:?}`", code.status.as_u16(), code.grpc),
            if code.retryable { "Yes" } else { "No" }.to_owned(),
            code.cause.to_owned(),
            code.resolution.to_owned(),
        ]
    });
    let table = table(["Code", "HTTP and gRPC status", "Retryable", "Cause", "Resolution"], rows);
    check_page("errors.md", "src/service/error/codes.rs", &format!("{INTRODUCTION}{table}"));
}
