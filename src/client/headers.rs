//! Encodes and reads the headers that carry free text.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

use crate::v1::ReportRequest;

/// Returns the value of `x-config-client`, which lets a node name a client whose token it rejects.
pub(crate) fn client(report: &ReportRequest) -> Option<AsciiMetadataValue> {
    let fields = [&report.id, &report.name, &report.namespace, &report.environment];
    let [id, name, namespace, environment] = fields.map(|text| percent_encode(text));
    format!("id={id}&name={name}&namespace={namespace}&env={environment}").parse().ok()
}

/// Returns a node's warning about a likely mistake in the request.
pub(crate) fn warning(metadata: &MetadataMap) -> Option<&str> {
    metadata.get("x-config-warning")?.to_str().ok()
}

/// Escapes everything but the unreserved characters of RFC 3986.
pub(crate) fn percent_encode(text: &str) -> String {
    const ESCAPED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_all_but_unreserved_characters() {
        assert_eq!(percent_encode("aZ9-._~ /,&+%\nü"), "aZ9-._~%20%2F%2C%26%2B%25%0A%C3%BC");
    }
}
