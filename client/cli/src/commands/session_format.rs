//! Formats a session as a table. The output includes the application's data, but never the session
//! ID or the CSRF secret.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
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

/// Formats an attribute value for display. Binary data is shown as base64.
pub(super) fn format_value(value: &Value) -> String {
    value.as_str().map_or_else(|| STANDARD.encode(value.as_bytes()), str::to_owned)
}
