//! Parses JSON attributes with `serde_json`, which accepts fewer documents than nodes do.
//!
//! Nodes accept every document that matches the grammar of RFC 8259. The RFC lets a parser limit the range
//! and precision of numbers (section 6) and the nesting depth (section 9). It also leaves unpaired surrogates
//! unspecified (section 8.2). `serde_json` therefore rejects some documents and parses others with loss: it
//! keeps only the last duplicate key, and the leading digits of a long number.

use serde_json::Value as Json;

use super::Value;

/// Converts an attribute to a `serde_json` value. Returns `None` for raw bytes.
///
/// A document that `serde_json` cannot parse becomes a string with the document's text. The application can
/// then still read, replace or remove it, and other attributes are unaffected.
pub(crate) fn parse_attribute(value: &Value) -> Option<Json> {
    match value {
        Value::Json(text) => Some(serde_json::from_str(text).unwrap_or_else(|_| Json::String(text.clone()))),
        Value::Text(text) => Some(Json::String(text.clone())),
        Value::Data(_) => None,
    }
}
