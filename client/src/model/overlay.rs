//! Applies unsaved changes to a local copy of a session, so that a web request sees its own writes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde_json::value::RawValue;

use super::{Changes, Session, Value};

impl Changes {
    /// Returns the changes that copy a session's attributes, counters and sets into a new session. The login
    /// is not copied.
    pub(crate) fn from_session_content(session: &Session) -> Self {
        let attributes = session.attributes.iter().map(|(name, value)| (name.clone(), Some(value.clone())));
        let added = |members: &BTreeSet<Bytes>| members.iter().map(|member| (member.clone(), true)).collect();
        Self {
            attribute_changes: attributes.collect(),
            counter_deltas: session.counters.clone(),
            set_member_changes: session
                .sets
                .iter()
                .map(|(name, members)| (name.clone(), added(members)))
                .collect(),
            device_name: String::new(),
            auth: None,
        }
    }

    /// Returns the pending change to an attribute: `None` if it is unchanged, and `Some(None)` if it is
    /// removed.
    pub(crate) fn attribute_change(&self, name: &str) -> Option<Option<&Value>> {
        self.attribute_changes.get(name).map(Option::as_ref)
    }

    /// Returns the pending amount to add to a counter.
    pub(crate) fn counter_delta(&self, counter: &str) -> i64 {
        self.counter_deltas.get(counter).copied().unwrap_or_default()
    }

    /// Returns the pending changes to a set. Each member is paired with true if it is added, or false if it
    /// is removed.
    pub(crate) fn member_changes(&self, set: &str) -> impl Iterator<Item = (&Bytes, bool)> {
        self.set_member_changes.get(set).into_iter().flatten().map(|(member, added)| (member, *added))
    }

    /// Applies these changes to a local copy of a session.
    pub(crate) fn apply_to(&self, session: &mut Session) {
        for (name, value) in &self.attribute_changes {
            match value {
                Some(value) => drop(session.attributes.insert(name.clone(), value.clone())),
                None => drop(session.attributes.remove(name)),
            }
        }
        for (name, amount) in &self.counter_deltas {
            let count = session.counters.entry(name.clone()).or_default();
            *count = count.saturating_add(*amount);
        }
        for (name, members) in &self.set_member_changes {
            let set = session.sets.entry(name.clone()).or_default();
            for (member, added) in members {
                if *added {
                    set.insert(member.clone())
                } else {
                    set.remove(member)
                };
            }
        }
        if let Some(auth) = &self.auth {
            session.auth = Some(auth.clone());
        }
    }

    /// Removes the changes that would have no effect on `session`.
    pub(crate) fn without_no_ops(mut self, session: &Session) -> Self {
        self.attribute_changes.retain(|name, value| match (session.attributes.get(name), value) {
            (Some(current), Some(value)) => !are_attribute_values_equal(current, value),
            (None, None) => false,
            _ => true,
        });
        self.counter_deltas.retain(|_, amount| *amount != 0);
        for (name, members) in &mut self.set_member_changes {
            members.retain(|member, added| session.has_member(name, member) != *added);
        }
        self.set_member_changes.retain(|_, members: &mut BTreeMap<Bytes, bool>| !members.is_empty());
        self
    }
}

/// Returns true if two attribute values are equal. JSON documents are compared regardless of key order and
/// whitespace.
fn are_attribute_values_equal(left: &Value, right: &Value) -> bool {
    let (Value::Json(left_text), Value::Json(right_text)) = (left, right) else { return left == right };
    let parsed = |text: &str| serde_json::from_str::<serde_json::Value>(text).ok();
    left_text == right_text
        || parsed(left_text).is_some_and(|left| parsed(right_text) == Some(left))
            && have_identical_json_numbers(left_text, right_text)
}

/// Returns true if the numbers in two JSON documents match digit for digit. Comparing parsed documents is not
/// enough, because `serde_json` rounds long numbers.
///
/// Call this only for documents that `serde_json` has parsed and found equal. Its nesting limit then bounds
/// the recursion depth here.
fn have_identical_json_numbers(left: &str, right: &str) -> bool {
    fn object_members(text: &str) -> BTreeMap<String, &RawValue> {
        serde_json::from_str(text).unwrap_or_default()
    }
    fn array_elements(text: &str) -> Vec<&RawValue> {
        serde_json::from_str(text).unwrap_or_default()
    }
    fn all_pairs_have_identical_numbers<'a>(
        left: impl ExactSizeIterator<Item = &'a &'a RawValue>,
        right: impl ExactSizeIterator<Item = &'a &'a RawValue>,
    ) -> bool {
        left.len() == right.len()
            && left.zip(right).all(|(left, right)| have_identical_json_numbers(left.get(), right.get()))
    }
    let left = left.trim();
    let right = right.trim();
    match left.as_bytes().first() {
        Some(b'{') => {
            all_pairs_have_identical_numbers(object_members(left).values(), object_members(right).values())
        }
        Some(b'[') => {
            all_pairs_have_identical_numbers(array_elements(left).iter(), array_elements(right).iter())
        }
        Some(b'"') => true,
        _ => left == right,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Auth;

    fn sample_session() -> Session {
        let mut session = Session::default();
        let content = Changes::new().set("cart", Value::json(r#"{"a":1,"b":2}"#)).set("theme", "dark");
        content.add("visits", 3).add_member("seen", "tea").auth(Auth::new("ada")).apply_to(&mut session);
        session
    }

    #[test]
    fn drops_changes_that_have_no_effect() {
        let changes = Changes::new().set("cart", Value::json(r#"{ "b": 2, "a": 1 }"#)).set("theme", "dark");
        let changes = changes.remove("gone").add("visits", 1).add("visits", -1);
        let changes = changes.add_member("seen", "tea").remove_member("seen", "milk");
        assert!(changes.without_no_ops(&sample_session()).is_empty());
    }

    #[test]
    fn compares_json_numbers_exactly() {
        let same =
            |left: &str, right: &str| are_attribute_values_equal(&Value::json(left), &Value::json(right));
        assert!(same(r#" {"a":[1,{"b":1e-7}],"c":"\u00e4"}"#, r#"{"c":"ä", "a":[1, {"b":1e-7}]}"#));
        for (left, right) in [
            ("12345678901234567890123", "12345678901234567890124"),
            (r#"{"a":[0.10000000000000000001],"b":1}"#, r#"{"b":1,"a":[0.1]}"#),
            ("[1]", "[1,1]"),
            ("-0", "0"),
            (r#""\ud83d""#, r#""\ud83e""#),
            (r#"{"$serde_json::private::RawValue":"1"}"#, "1"),
        ] {
            assert!(!same(left, right) && !same(right, left), "{left} {right}");
        }
    }

    #[test]
    fn keeps_changes_that_have_an_effect() {
        let changes = Changes::new().set("cart", Value::json("1")).remove("theme").add("visits", 1);
        let changes = changes.add_member("seen", "milk").remove_member("seen", "tea");
        assert_eq!(changes.clone().without_no_ops(&sample_session()), changes);
    }

    #[test]
    fn copies_content_without_login() {
        let mut copy = Session::default();
        Changes::from_session_content(&sample_session()).apply_to(&mut copy);
        assert_eq!(copy, Session { auth: None, ..sample_session() });
    }

    #[test]
    fn applies_changes_to_local_session() {
        let mut session = sample_session();
        let changes = Changes::new().remove("theme").add("visits", i64::MAX).remove_member("seen", "tea");
        changes.apply_to(&mut session);
        assert_eq!((session.text("theme"), session.counter("visits")), (None, i64::MAX));
        assert!(!session.has_member("seen", b"tea"));
    }
}
