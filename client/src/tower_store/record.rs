//! Converts between `tower-sessions` records and Sojourn sessions. Each record carries a copy of the content
//! that was loaded (its baseline), so that a save can detect what the request changed.

use std::collections::BTreeMap;

use serde_json::Value as Json;
use tower_sessions::cookie::time::{Duration, OffsetDateTime};
use tower_sessions::session::{Id, Record};

use super::fingerprint::SessionFingerprint;
use super::record_data::{LOADED_SESSION_SNAPSHOT_KEY, RecordData};
use crate::error::Error;
use crate::model::{Changes, Session, Value, json};

const LOADED_SESSION_DATA_FIELD: &str = "data";
const LOADED_SESSION_RAW_JSON_FIELD: &str = "originals";
const LOADED_SESSION_IDLE_TIMEOUT_FIELD: &str = "idle_timeout_ms";
const LOADED_SESSION_GENERATION_FIELD: &str = "generation";

/// The session's content at the time a request loaded it. A save compares against this content to find what
/// the request changed.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct LoadedSessionSnapshot {
    pub(super) attributes: BTreeMap<String, Json>,
    /// The attributes that would not survive a round trip through `serde_json` unchanged, by name. Each maps
    /// to its original JSON text, or to `None` if it was stored as plain text instead of JSON.
    original_json_by_attribute: BTreeMap<String, Option<String>>,
    pub(super) idle_timeout_ms: u64,
    /// Which of the cookie's sessions was loaded: 0 for the original, and more for a successor.
    pub(super) generation: u8,
}

impl LoadedSessionSnapshot {
    /// Takes a snapshot of a loaded session's attributes, for a later save to compare against. Skips
    /// attributes that contain raw bytes or use the reserved name `LOADED_SESSION_SNAPSHOT_KEY`, because only another
    /// application can have written them.
    pub(super) fn from_session(session: &Session) -> Self {
        let mut baseline = Self { idle_timeout_ms: session.idle_timeout_ms, ..Self::default() };
        for (name, value) in
            session.attributes.iter().filter(|(name, _)| *name != LOADED_SESSION_SNAPSHOT_KEY)
        {
            let Some(read) = json::parse_attribute(value) else { continue };
            let reserialized = read.to_string();
            let original = match value {
                Value::Json(document) if *document == reserialized => None,
                Value::Json(document) => Some(Some(document.clone())),
                Value::Text(_) | Value::Data(_) => Some(None),
            };
            baseline.original_json_by_attribute.extend(original.map(|original| (name.clone(), original)));
            baseline.attributes.insert(name.clone(), read);
        }
        baseline
    }

    /// Returns a snapshot of a newly created session, which the next save compares against to find what
    /// changed.
    ///
    /// After a session ID change, `loaded` is the old session's snapshot, and unchanged values keep their
    /// original JSON text from it. Otherwise, `loaded` is empty.
    pub(super) fn for_created_session(loaded: &Self, attributes: &RecordData, idle_timeout_ms: u64) -> Self {
        let original_json_by_attribute = loaded
            .unchanged_attributes_as_loaded(attributes)
            .map(|(name, _, original)| (name.clone(), original.clone()));
        let original_json_by_attribute = original_json_by_attribute.collect();
        let attributes = attributes.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
        Self { attributes, original_json_by_attribute, idle_timeout_ms, generation: 0 }
    }

    /// Returns how each unchanged attribute was originally stored, if `serde_json` would serialize it
    /// differently. An attribute is unchanged if `data` still has the value that was loaded.
    ///
    /// Each item is the name, the parsed value, and the original JSON text (`None` for plain text).
    fn unchanged_attributes_as_loaded(
        &self,
        data: &RecordData,
    ) -> impl Iterator<Item = (&String, &Json, &Option<String>)> {
        self.original_json_by_attribute.iter().filter_map(|(name, original)| {
            let parsed = self.attributes.get(name)?;
            (data.get(name) == Some(parsed)).then_some((name, parsed, original))
        })
    }

    /// Stores this snapshot of the loaded session in a `tower-sessions` record's `data`, under the reserved
    /// key `LOADED_SESSION_SNAPSHOT_KEY`. A later save reads it from there to find what the request changed.
    ///
    /// # Errors
    /// Fails if the application has stored a value of its own under that key.
    pub(super) fn embed_in_record_data(&self, data: &mut RecordData) -> Result<(), Error> {
        if data.contains_key(LOADED_SESSION_SNAPSHOT_KEY) {
            return Err(Error::protocol_violation(format!(
                "the session key {LOADED_SESSION_SNAPSHOT_KEY:?} is reserved"
            )));
        }
        let loaded: serde_json::Map<String, Json> =
            self.attributes.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
        let baseline = serde_json::json!({
            LOADED_SESSION_DATA_FIELD: loaded, LOADED_SESSION_RAW_JSON_FIELD: self.original_json_by_attribute, LOADED_SESSION_IDLE_TIMEOUT_FIELD: self.idle_timeout_ms,
            LOADED_SESSION_GENERATION_FIELD: self.generation,
        });
        data.insert(LOADED_SESSION_SNAPSHOT_KEY.to_owned(), baseline);
        Ok(())
    }
}

/// Removes and returns the copy of the originally loaded session, which the store keeps inside `data` to
/// detect changes. Returns `None` if there is no copy, for example because the application cleared the
/// session.
pub(super) fn take_loaded_session_snapshot(data: &mut RecordData) -> Option<LoadedSessionSnapshot> {
    let Json::Object(mut baseline) = data.remove(LOADED_SESSION_SNAPSHOT_KEY)? else { return None };
    let idle_timeout_ms =
        baseline.get(LOADED_SESSION_IDLE_TIMEOUT_FIELD).and_then(Json::as_u64).unwrap_or_default();
    let Json::Object(data) = baseline.remove(LOADED_SESSION_DATA_FIELD)? else { return None };
    let original_json_by_attribute =
        serde_json::from_value(baseline.remove(LOADED_SESSION_RAW_JSON_FIELD)?).ok()?;
    Some(LoadedSessionSnapshot {
        attributes: data.into_iter().collect(),
        original_json_by_attribute,
        idle_timeout_ms,
        generation: serde_json::from_value(baseline.remove(LOADED_SESSION_GENERATION_FIELD)?).ok()?,
    })
}

/// Returns the changes that write all of `data` to a new session.
///
/// If the new session replaces an old one, `loaded` is the old content. Unchanged values are copied from it
/// byte for byte, because a round trip through `serde_json` could alter them.
///
/// # Errors
/// Fails if `data` contains the reserved key `LOADED_SESSION_SNAPSHOT_KEY`.
pub(super) fn changes_for_new_session(
    loaded: &LoadedSessionSnapshot,
    data: &RecordData,
) -> Result<Changes, Error> {
    let mut changes = SessionFingerprint::default().changes_needed_to_match(data)?;
    for (name, parsed, original) in loaded.unchanged_attributes_as_loaded(data) {
        let text = || Value::Text(parsed.as_str().unwrap_or_default().to_owned());
        changes = changes.set(name.as_str(), original.clone().map_or_else(text, Value::Json));
    }
    Ok(changes)
}

/// Converts a live session to a `tower-sessions` record. The record embeds a copy of the loaded content, so
/// that a save can detect changes.
///
/// # Errors
/// Does not fail in practice. The copy is stored under the reserved name `LOADED_SESSION_SNAPSHOT_KEY`, and a session
/// attribute with that name is skipped.
pub(super) fn record_from_session(id: Id, generation: u8, session: &Session) -> Result<Record, Error> {
    let baseline = LoadedSessionSnapshot { generation, ..LoadedSessionSnapshot::from_session(session) };
    let mut data: RecordData =
        baseline.attributes.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
    baseline.embed_in_record_data(&mut data)?;
    // The record's expiry uses the application's clock, which may differ from the cluster's by any amount, so
    // transfer only a duration. `tower-sessions` counts that duration from the current request.
    let expires_after_ms = session.expires_at_ms.saturating_sub(session.last_seen_ms);
    let expires_after = Duration::milliseconds(i64::try_from(expires_after_ms).unwrap_or(i64::MAX));
    Ok(Record { id, data, expiry_date: OffsetDateTime::now_utc().saturating_add(expires_after) })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn sample_session() -> Session {
        let last_seen_ms = 940_000;
        let expires_at_ms = 1_000_000;
        let mut session = Session { last_seen_ms, expires_at_ms, ..Session::default() };
        session.attributes.insert("cart".into(), Value::json(r#"["apple"]"#));
        session.attributes.insert("theme".into(), Value::json(r#""dark""#));
        session.attributes.insert("raw".into(), Value::from(vec![1, 2]));
        session
    }

    fn changes_on_save(record: &Record) -> Changes {
        let mut data = record.data.clone();
        let base = take_loaded_session_snapshot(&mut data).unwrap();
        SessionFingerprint::new(&base.attributes, base.idle_timeout_ms)
            .changes_needed_to_match(&data)
            .unwrap()
    }

    #[test]
    fn unmodified_record_produces_no_changes() {
        let record = record_from_session(Id(1), 0, &sample_session()).unwrap();
        assert_eq!(record.data["cart"], json!(["apple"]));
        assert!(changes_on_save(&record).is_empty());
    }

    #[test]
    fn record_expiry_uses_application_clock() {
        let before = OffsetDateTime::now_utc();
        let record = record_from_session(Id(1), 0, &sample_session()).unwrap();
        let after = OffsetDateTime::now_utc();
        let minute = Duration::MINUTE;
        assert!((before + minute..=after + minute).contains(&record.expiry_date));
    }

    #[test]
    fn writes_only_changed_keys() {
        let mut record = record_from_session(Id(1), 0, &sample_session()).unwrap();
        record.data.insert("cart".into(), json!(["apple", "pear"]));
        record.data.remove("theme");
        let expected = Changes::new().set("cart", Value::json(r#"["apple","pear"]"#)).remove("theme");
        assert_eq!(changes_on_save(&record), expected);
    }

    #[test]
    fn concurrent_requests_use_separate_baselines() {
        let mut first = record_from_session(Id(1), 0, &sample_session()).unwrap();
        let mut later = sample_session();
        later.attributes.insert("coupon".into(), Value::json("7"));
        let second = record_from_session(Id(1), 0, &later).unwrap();
        first.data.insert("theme".into(), json!("light"));
        // The first request never loaded the coupon, so it must not remove it.
        assert_eq!(changes_on_save(&first), Changes::new().set("theme", Value::json(r#""light""#)));
        assert!(changes_on_save(&second).is_empty());
    }

    #[test]
    fn rejects_reserved_key() {
        let mut data = RecordData::from([(LOADED_SESSION_SNAPSHOT_KEY.to_owned(), json!(1))]);
        assert!(SessionFingerprint::default().changes_needed_to_match(&data).is_err());
        assert!(LoadedSessionSnapshot::default().embed_in_record_data(&mut data).is_err());
    }
}
