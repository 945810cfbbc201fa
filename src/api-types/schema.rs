//! Schema types.

use crate::{Json, document, time};

document! {
    /// A JSON Schema that validates a key's values in all environments.
    Schema of Schema {
        namespace: String,
        key: String,
        /// The JSON Schema document (2020-12 or draft-07).
        #[schema(value_type = serde_json::Value)]
        schema: Json,
        /// The schema version. Versions come from a cluster-wide counter, so they are unique across
        /// schemas.
        version: u64,
        /// The creation time, as an RFC 3339 timestamp in UTC.
        created_at: String => time,
        created_by: String,
        /// The time of the last update, as an RFC 3339 timestamp in UTC.
        updated_at: String => time,
        updated_by: String,
        /// The reason for the last change.
        comment: String,
    }
}
