//! Converts between `tower-sessions` records and Sojourn sessions. Each record carries a baseline of what was
//! loaded, so that a save can detect what the request changed.

use std::collections::{BTreeMap, HashMap};

use serde_json::Value as Json;
use tower_sessions::cookie::time::{Duration, OffsetDateTime};
use tower_sessions::session::{Id, Record};

use super::known::Known;
use crate::error::Error;
use crate::model::{Changes, Session, Value, json};

/// The reserved key in a record's data that contains the baseline. It is never written to a node.
pub(super) const BASE_KEY: &str = "sojourn.loaded";
const DATA: &str = "data";
const ORIGINALS: &str = "originals";
const IDLE_TIMEOUT_MS: &str = "idle_timeout_ms";

pub(super) type Data = HashMap<String, Json>;

/// The session's content at the time a request loaded it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Base {
    pub(super) data: BTreeMap<String, Json>,
    /// The stored form of each attribute that would not survive a round trip through `serde_json`. `Some` is
    /// the original JSON document, and `None` marks a plain text value.
    originals: BTreeMap<String, Option<String>>,
    pub(super) idle_timeout_ms: u64,
}

impl Base {
    /// Creates a baseline from a session. Attributes with raw bytes or the reserved name belong to another
    /// application, so they are hidden.
    pub(super) fn of(session: &Session) -> Self {
        let mut base = Self { idle_timeout_ms: session.idle_timeout_ms, ..Self::default() };
        for (name, value) in session.attributes.iter().filter(|(name, _)| *name != BASE_KEY) {
            let Some(read) = json::read(value) else { continue };
            let written = read.to_string();
            let original = match value {
                Value::Json(document) if *document == written => None,
                Value::Json(document) => Some(Some(document.clone())),
                Value::Text(_) | Value::Data(_) => Some(None),
            };
            base.originals.extend(original.map(|original| (name.clone(), original)));
            base.data.insert(name.clone(), read);
        }
        base
    }

    /// Returns the baseline for a session that was just created from `data`. `loaded` is the baseline under
    /// the previous session ID, if there was one.
    pub(super) fn written(loaded: &Self, data: &Data, idle_timeout_ms: u64) -> Self {
        let originals = loaded.untouched(data).map(|(name, _, original)| (name.clone(), original.clone()));
        let originals = originals.collect();
        let data = data.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
        Self { data, originals, idle_timeout_ms }
    }

    /// Returns the attributes that have an original encoding and are unchanged in `data`. Each item is (name,
    /// parsed value, original encoding).
    fn untouched(&self, data: &Data) -> impl Iterator<Item = (&String, &Json, &Option<String>)> {
        self.originals.iter().filter_map(|(name, original)| {
            let read = self.data.get(name)?;
            (data.get(name) == Some(read)).then_some((name, read, original))
        })
    }

    /// Stores this baseline in a record's data, under the reserved key.
    ///
    /// # Errors
    /// Fails if the application uses the reserved key itself.
    pub(super) fn put(&self, data: &mut Data) -> Result<(), Error> {
        if data.contains_key(BASE_KEY) {
            return Err(Error::protocol(format!("the session key {BASE_KEY:?} is reserved")));
        }
        let loaded: serde_json::Map<String, Json> =
            self.data.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
        let base = serde_json::json!({
            DATA: loaded, ORIGINALS: self.originals, IDLE_TIMEOUT_MS: self.idle_timeout_ms,
        });
        data.insert(BASE_KEY.to_owned(), base);
        Ok(())
    }
}

/// Removes the baseline from a record's data and returns it. Returns `None` if it is missing, for example
/// because the application cleared the record.
pub(super) fn take_base(data: &mut Data) -> Option<Base> {
    let Json::Object(mut base) = data.remove(BASE_KEY)? else { return None };
    let idle_timeout_ms = base.get(IDLE_TIMEOUT_MS).and_then(Json::as_u64).unwrap_or_default();
    let Json::Object(data) = base.remove(DATA)? else { return None };
    let originals = serde_json::from_value(base.remove(ORIGINALS)?).ok()?;
    Some(Base { data: data.into_iter().collect(), originals, idle_timeout_ms })
}

/// Returns the changes that write all of `data` to a new session. Values that were loaded under another ID
/// and are unchanged keep their original encoding, even if `serde_json` could not parse them exactly.
///
/// # Errors
/// Fails if the application uses the reserved key.
pub(super) fn content(loaded: &Base, data: &Data) -> Result<Changes, Error> {
    let mut content = Known::default().changes_to(data)?;
    for (name, read, original) in loaded.untouched(data) {
        let text = || Value::Text(read.as_str().unwrap_or_default().to_owned());
        content = content.set(name.as_str(), original.clone().map_or_else(text, Value::Json));
    }
    Ok(content)
}

/// Converts a live session to a `tower-sessions` record with an embedded baseline.
///
/// # Errors
/// Fails only if the data contains the reserved key, which `Baseline::from_session` rules out.
pub(super) fn record_of(id: Id, session: &Session) -> Result<Record, Error> {
    let base = Base::of(session);
    let mut data: Data = base.data.iter().map(|(name, value)| (name.clone(), value.clone())).collect();
    base.put(&mut data)?;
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

    fn session() -> Session {
        let (last_seen_ms, expires_at_ms) = (940_000, 1_000_000);
        let mut session = Session { last_seen_ms, expires_at_ms, ..Session::default() };
        session.attributes.insert("cart".into(), Value::json(r#"["apple"]"#));
        session.attributes.insert("theme".into(), Value::json(r#""dark""#));
        session.attributes.insert("raw".into(), Value::from(vec![1, 2]));
        session
    }

    fn saved(record: &Record) -> Changes {
        let mut data = record.data.clone();
        let base = take_base(&mut data).unwrap();
        Known::of(&base.data, base.idle_timeout_ms).changes_to(&data).unwrap()
    }

    #[test]
    fn an_untouched_record_changes_nothing() {
        let record = record_of(Id(1), &session()).unwrap();
        assert_eq!(record.data["cart"], json!(["apple"]));
        assert!(saved(&record).is_empty());
    }

    #[test]
    fn a_record_expires_by_the_applications_clock() {
        let before = OffsetDateTime::now_utc();
        let record = record_of(Id(1), &session()).unwrap();
        let after = OffsetDateTime::now_utc();
        let minute = Duration::MINUTE;
        assert!((before + minute..=after + minute).contains(&record.expiry_date));
    }

    #[test]
    fn only_what_the_request_changed_is_written() {
        let mut record = record_of(Id(1), &session()).unwrap();
        record.data.insert("cart".into(), json!(["apple", "pear"]));
        record.data.remove("theme");
        let wanted = Changes::new().set("cart", Value::json(r#"["apple","pear"]"#)).remove("theme");
        assert_eq!(saved(&record), wanted);
    }

    #[test]
    fn each_request_is_compared_with_what_it_loaded_itself() {
        let mut first = record_of(Id(1), &session()).unwrap();
        let mut later = session();
        later.attributes.insert("coupon".into(), Value::json("7"));
        let second = record_of(Id(1), &later).unwrap();
        first.data.insert("theme".into(), json!("light"));
        // The first request never loaded the coupon, so it must not remove it.
        assert_eq!(saved(&first), Changes::new().set("theme", Value::json(r#""light""#)));
        assert!(saved(&second).is_empty());
    }

    #[test]
    fn the_reserved_key_is_refused() {
        let mut data = Data::from([(BASE_KEY.to_owned(), json!(1))]);
        assert!(Known::default().changes_to(&data).is_err());
        assert!(Base::default().put(&mut data).is_err());
    }
}
