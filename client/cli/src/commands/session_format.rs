//! Formats a session as a table or as JSON. The output includes the application's data, but never the session
//! ID or the CSRF secret.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value as Json, json};
use sojourn_client::{Session, Value};
use sojourn_toolkit::host;
use sojourn_toolkit::output::{Output, Table};

use crate::time_format::{format_datetime, format_relative_time};

/// Prints a session's authentication state, data and expiry times as a table.
pub(super) fn print(session: &Session, output: &Output) {
    let mut table = Table::new(["TYPE", "NAME", "VALUE"]);
    if let Some(auth) = &session.auth {
        table.add_row(["auth".into(), "principal".into(), auth.principal.clone()]);
        table.add_row(["auth".into(), "level".into(), auth.level.to_string()]);
        table.add_row(["auth".into(), "methods".into(), auth.methods.join(",")]);
        table.add_row(["auth".into(), "roles".into(), auth.roles.join(",")]);
    }
    for (name, value) in &session.attributes {
        table.add_row(["attribute".into(), name.clone(), format_value(value)]);
    }
    for (name, value) in &session.counters {
        table.add_row(["counter".into(), name.clone(), value.to_string()]);
    }
    for (name, members) in &session.sets {
        let members: Vec<_> = members.iter().map(|member| String::from_utf8_lossy(member)).collect();
        table.add_row(["set".into(), name.clone(), members.join(",")]);
    }
    let now_ms = host::now_unix_ms();
    for (name, at_ms) in [
        ("created", session.created_at_ms),
        ("last used", session.last_seen_ms),
        ("expires if idle", session.expires_at_ms),
        ("absolute deadline", session.absolute_deadline_ms),
    ] {
        table.add_row([
            "time".into(),
            name.into(),
            format!("{}, {}", format_datetime(at_ms), format_relative_time(at_ms, now_ms)),
        ]);
    }
    output.print_table(&table);
}

/// Converts a session to the JSON object that the CLI prints.
pub(super) fn to_json(session: &Session) -> Json {
    let attributes: Map<String, Json> = session
        .attributes
        .iter()
        .map(|(name, value)| (name.clone(), attribute_value_to_json(value)))
        .collect();
    let sets: Map<String, Json> = session
        .sets
        .iter()
        .map(|(name, members)| (name.clone(), members.iter().map(|member| STANDARD.encode(member)).collect()))
        .collect();
    let auth = session.auth.as_ref().map(|auth| {
        json!({
            "principal": auth.principal, "level": auth.level, "methods": auth.methods,
            "auth_time_ms": auth.auth_time_ms, "roles": auth.roles,
        })
    });
    json!({
        "namespace": session.namespace, "created_at_ms": session.created_at_ms,
        "absolute_deadline_ms": session.absolute_deadline_ms, "idle_timeout_ms": session.idle_timeout_ms,
        "last_seen_ms": session.last_seen_ms, "expires_at_ms": session.expires_at_ms,
        "auth": auth, "attributes": attributes, "counters": session.counters, "sets_base64": sets,
    })
}

/// Formats an attribute value for display. Binary data is shown as base64.
pub(super) fn format_value(value: &Value) -> String {
    value.as_str().map_or_else(|| STANDARD.encode(value.as_bytes()), str::to_owned)
}

/// Converts an attribute value to a JSON object whose key indicates the value's type.
pub(super) fn attribute_value_to_json(value: &Value) -> Json {
    match value {
        Value::Text(text) => json!({ "text": text }),
        Value::Json(document) => wrap_json_attribute_for_output(document),
        Value::Data(bytes) => json!({ "data_base64": STANDARD.encode(bytes) }),
    }
}

/// The maximum nesting depth of a JSON attribute value that is embedded in the CLI's JSON output. Many
/// parsers reject more than 128 levels, and the enclosing output uses a few of those.
const JSON_NESTING_DEPTH_MAX: usize = 100;

/// Wraps an attribute's JSON `document` in the object that the CLI prints.
///
/// The object's `json` field contains the parsed document, or null if the document is invalid or too deeply
/// nested. If parsing does not preserve the text exactly, a `json_text` field contains the original text.
fn wrap_json_attribute_for_output(document: &str) -> Json {
    let parsed =
        serde_json::from_str(document).ok().filter(|parsed| nesting_depth(parsed) <= JSON_NESTING_DEPTH_MAX);
    let parsed: Json = parsed.unwrap_or_default();
    let printed = parsed.to_string();
    if printed == document {
        return json!({ "json": parsed });
    }
    json!({ "json": parsed, "json_text": document })
}

fn nesting_depth(json: &Json) -> usize {
    let deepest = match json {
        Json::Array(elements) => elements.iter().map(nesting_depth).max(),
        Json::Object(members) => members.values().map(nesting_depth).max(),
        _ => return 0,
    };
    1 + deepest.unwrap_or_default()
}
