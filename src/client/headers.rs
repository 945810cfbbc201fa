//! Encodes and reads the headers that carry free text.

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
    let mut encoded = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            encoded.push(byte.into());
        } else {
            encoded.push_str(&format!("%{byte:02X}"));
        }
    }
    encoded
}
