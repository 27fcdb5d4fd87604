//! Change feed helpers for `watch` and `archive`: connecting, saving the cursor, and formatting events as
//! text or JSON.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};
use sojourn_client::{Changed, Client, SetChange, WatchCursor, WatchEvent, WatchKind};
use sojourn_toolkit::cluster::{ClusterLocation, connect_to_region};
use sojourn_toolkit::error::CliError;

use super::session_format;
use crate::args::FeedConnectionArgs;
use crate::time_format::format_rfc3339;

/// Connects to the cluster to read the change feed, preferring the region given by `--region`.
pub(super) async fn connect_to_change_feed(
    target: &ClusterLocation,
    feed_args: &FeedConnectionArgs,
) -> Result<Client, CliError> {
    let state = target.load_cluster_state().await?;
    connect_to_region(&state, feed_args.region.as_deref(), feed_args.timeout).await
}

/// Reads a saved change feed position from `file`. Returns `None` if the file does not exist.
pub(super) fn read_cursor(file: &Path) -> Result<Option<WatchCursor>, CliError> {
    match std::fs::read(file) {
        Ok(bytes) => {
            let cursor = WatchCursor::from_bytes(&bytes);
            cursor.map(Some).map_err(|error| CliError::Usage(format!("{}: {error}", file.display())))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(CliError::from_file_error("cannot read", file, error)),
    }
}

/// Saves a change feed position to `file` atomically, by writing a temporary file and renaming it.
pub(super) fn write_cursor(file: &Path, cursor: &WatchCursor) -> Result<(), CliError> {
    let mut name = file.as_os_str().to_owned();
    name.push(".new");
    let temp_path = Path::new(&name);
    let written = std::fs::File::create(temp_path).and_then(|mut out| {
        std::io::Write::write_all(&mut out, &cursor.to_bytes())?;
        out.sync_all()
    });
    written
        .and_then(|()| std::fs::rename(temp_path, file))
        .map_err(|error| CliError::from_file_error("cannot write", file, error))
}

/// Formats bytes as lowercase hexadecimal.
pub(super) fn to_hex(key: &[u8]) -> String {
    key.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Formats a change feed event as one human-readable line.
pub(super) fn format_event(event: &WatchEvent) -> String {
    let time = event.at_ms.map_or_else(|| format!("{:24}", "-"), format_rfc3339);
    if let WatchKind::Missed { changes, expiries } = event.kind {
        let missed_events = match (changes, expiries) {
            (true, true) => "changes and expirations",
            (false, _) => "expirations",
            (true, false) => "changes",
        };
        return format!(
            "{time}  missed: some {missed_events} in partition {} are unavailable",
            event.partition
        );
    }
    let region = event.region.as_deref().unwrap_or("-");
    let principal_label = match (&event.principal, event.principal_unknown) {
        (Some(principal), _) => principal.as_str(),
        (None, true) => "?",
        (None, false) => "-",
    };
    format!(
        "{time}  {region:4}  {}  {principal_label}  {}",
        to_hex(&event.key),
        describe_event_kind(&event.kind)
    )
}

fn describe_event_kind(kind: &WatchKind) -> String {
    match kind {
        WatchKind::Created(changed) => format!("created  {}", describe_changes(changed)),
        WatchKind::Changed(changed) => format!("changed  {}", describe_changes(changed)),
        WatchKind::Rotated { without_grace, changed } => {
            let grace = if *without_grace { "with no grace period " } else { "" };
            format!("rotated  {grace}{}", describe_changes(changed))
        }
        WatchKind::Replayed => "replayed: an old session ID was used".to_owned(),
        WatchKind::LoggedOut { kept: None } => "logged out everywhere".to_owned(),
        WatchKind::LoggedOut { kept: Some(key) } => format!("logged out everywhere except {}", to_hex(key)),
        WatchKind::Revoked { reason, .. } => format!("revoked  {reason}"),
        WatchKind::Expired { .. } => "expired".to_owned(),
        _ => "unknown event (from a newer release)".to_owned(),
    }
    .trim_end()
    .to_owned()
}

fn describe_changes(changed: &Changed) -> String {
    let mut parts = Vec::new();
    if changed.login_changed {
        let level = changed.login.as_ref().map(|login| format!(" level {}", login.level));
        parts.push(format!("login{}", level.unwrap_or_default()));
    }
    for attribute in &changed.attributes {
        let name = &attribute.name;
        parts.push(match &attribute.value {
            _ if attribute.removed => format!("-{name}"),
            Some(value) => format!("{name}={}", session_format::format_value(value)),
            None => name.clone(),
        });
    }
    for counter in &changed.counters {
        let sum = counter.sum.map(|sum| format!("={sum}"));
        parts.push(format!("#{}{}", counter.name, sum.unwrap_or_default()));
    }
    for SetChange { name, added, removed } in &changed.sets {
        let members = |sign, members: &[bytes::Bytes]| {
            members
                .iter()
                .map(|member| format!(" {sign}{}", String::from_utf8_lossy(member)))
                .collect::<String>()
        };
        parts.push(format!("{{{name}}}{}{}", members('+', added), members('-', removed)));
    }
    parts.join(", ")
}

/// Converts a change feed event to the JSON object that `sojourn watch` and `sojourn archive` emit.
pub(super) fn event_to_json(event: &WatchEvent) -> Json {
    let mut json = json!({
        "event": event_kind_name(&event.kind), "partition": event.partition, "namespace": event.namespace,
    });
    if !matches!(event.kind, WatchKind::Missed { .. }) {
        json["key"] = to_hex(&event.key).into();
        json["principal"] = event.principal.clone().into();
        json["principal_unknown"] = event.principal_unknown.into();
        json["at_ms"] = event.at_ms.into();
        json["region"] = event.region.clone().into();
        json["replica_id"] = event.replica_id.into();
    }
    match &event.kind {
        WatchKind::Created(changed) | WatchKind::Changed(changed) => {
            json["changed"] = changed_fields_to_json(changed)
        }
        WatchKind::Rotated { without_grace, changed } => {
            json["without_grace"] = (*without_grace).into();
            json["changed"] = changed_fields_to_json(changed);
        }
        WatchKind::LoggedOut { kept } => json["kept_key"] = kept.as_ref().map(|key| to_hex(key)).into(),
        WatchKind::Revoked { reason, final_state } => {
            json["reason"] = reason.clone().into();
            json["final_state"] = final_state.as_ref().map_or(Json::Null, session_format::to_json);
        }
        WatchKind::Expired { final_state } => {
            json["final_state"] = final_state.as_ref().map_or(Json::Null, session_format::to_json);
        }
        WatchKind::Missed { changes, expiries } => {
            json["missed"] = json!({ "changes": changes, "expiries": expiries });
        }
        _ => {}
    }
    json
}

fn event_kind_name(kind: &WatchKind) -> &'static str {
    match kind {
        WatchKind::Created(_) => "created",
        WatchKind::Changed(_) => "changed",
        WatchKind::Rotated { .. } => "rotated",
        WatchKind::Replayed => "replayed",
        WatchKind::LoggedOut { .. } => "logged_out",
        WatchKind::Revoked { .. } => "revoked",
        WatchKind::Expired { .. } => "expired",
        WatchKind::Missed { .. } => "missed",
        _ => "unknown",
    }
}

fn changed_fields_to_json(changed: &Changed) -> Json {
    let members = |members: &[bytes::Bytes]| members.iter().map(|it| STANDARD.encode(it)).collect::<Vec<_>>();
    let attributes = changed.attributes.iter().map(|it| {
        let value = it.value.as_ref().map(session_format::attribute_value_to_json);
        json!({ "name": it.name, "removed": it.removed, "value": value })
    });
    let counters = changed.counters.iter().map(|it| json!({ "name": it.name, "sum": it.sum }));
    let sets = changed.sets.iter().map(|it| {
        json!({ "name": it.name, "added_base64": members(&it.added), "removed_base64": members(&it.removed) })
    });
    json!({
        "attributes": attributes.collect::<Vec<_>>(), "counters": counters.collect::<Vec<_>>(),
        "sets": sets.collect::<Vec<_>>(), "login_changed": changed.login_changed,
        "login": changed.login.as_ref().map(|login| json!({
            "principal": login.principal, "level": login.level, "methods": login.methods, "roles": login.roles,
        })),
    })
}

#[cfg(test)]
mod tests {
    use sojourn_client::{AttributeChange, CounterChange, Value};
    use sojourn_toolkit::output::escape_for_terminal;

    use super::*;

    fn event(kind: WatchKind) -> WatchEvent {
        WatchEvent {
            partition: 3,
            key: [0xab; 16],
            namespace: "shop".into(),
            principal: Some("ada".into()),
            principal_unknown: false,
            at_ms: Some(0),
            replica_id: 1,
            region: Some("eu".into()),
            kind,
        }
    }

    #[test]
    fn formats_event_and_escapes_control_characters() {
        let attribute = |name: &str, removed, value| AttributeChange { name: name.into(), removed, value };
        let changed = Changed {
            attributes: vec![
                attribute("cart", false, Some(Value::from("a\u{1b}[2J"))),
                attribute("old", true, None),
                attribute("plain", false, None),
            ],
            counters: vec![CounterChange { name: "n".into(), sum: Some(3) }],
            sets: vec![SetChange { name: "tags".into(), added: vec!["red".into()], removed: Vec::new() }],
            login_changed: true,
            login: None,
        };
        let line = escape_for_terminal(&format_event(&event(WatchKind::Changed(changed)))).into_owned();
        let key = "ab".repeat(16);
        let changes = "login, cart=a\\u{1b}[2J, -old, plain, #n=3, {tags} +red";
        assert_eq!(line, format!("1970-01-01T00:00:00.000Z  eu    {key}  ada  changed  {changes}"));
    }

    #[test]
    fn missed_event_has_partition_but_no_key() {
        let missed = event(WatchKind::Missed { changes: true, expiries: false });
        assert!(format_event(&missed).ends_with("missed: some changes in partition 3 are unavailable"));
        let json = event_to_json(&missed);
        assert_eq!((json.get("key"), json["partition"].as_u64()), (None, Some(3)));
    }
}
