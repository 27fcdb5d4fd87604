//! PURE. What a key holds, as attributes of its session, and what a write changes there.
//!
//! | Redis | attributes |
//! |---|---|
//! | a string | `redis.value` |
//! | a string that is a JSON object, where the rule of its prefix says so | one for each member, and `redis.members` with their order |
//! | a hash | one for each field |
//! | a set | none: the members of the set `redis.set` |
//! | the name of a key that `SCAN` is to give back | `redis.key`, in the first life or a later one |

use std::collections::BTreeMap;

use bytes::Bytes;
use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::value::Kind;

use super::document::{Members, in_order, join, names, split};
use super::recent::Seen;
use super::rules::Rule;
use crate::coordinator::LiveRecord;
use crate::redis::error::{Answer, WRONG_TYPE, error};
use crate::session::DecodeError;
use crate::session::view::Entry;

pub(super) const VALUE: &str = "redis.value";
pub(super) const MEMBERS: &str = "redis.members";
const SET: &str = "redis.set";
pub(super) const KEY: &str = "redis.key";
/// No member of an object and no field of a hash becomes an attribute of such a name.
const RESERVED: [&str; 3] = [VALUE, MEMBERS, KEY];
/// More members are kept as one value: a session has at most 256 attributes by default.
const MEMBERS_MAX: usize = 200;
/// A longer name is no attribute's.
const NAME_BYTES_MAX: usize = 128;

/// What a key holds.
#[derive(Clone, Copy, Debug)]
pub(in crate::redis) enum Content<'a> {
    /// A string, whole.
    Value(&'a pb::Value),
    /// A string in members.
    Object(&'a pb::Session),
    /// A hash.
    Hash(&'a BTreeMap<String, pb::Value>),
    /// A set.
    Set(&'a [Bytes]),
}

/// What a write does.
#[derive(Clone, Debug)]
pub(in crate::redis) enum Edit {
    /// Puts a string in the place of whatever is there.
    Value(Bytes),
    /// The same for a string that was read, unless it has changed since.
    Replace {
        /// What was read.
        held: Bytes,
        /// What is to be there.
        value: Bytes,
    },
    /// Changes fields of a hash.
    Fields {
        /// New values by name.
        set: Vec<(String, Bytes)>,
        /// What is removed.
        remove: Vec<String>,
    },
    /// Changes members of a set.
    Members {
        /// New ones.
        add: Vec<Bytes>,
        /// What is removed.
        remove: Vec<Bytes>,
    },
}

impl<'a> Content<'a> {
    pub(super) fn of(session: &'a pb::Session) -> Self {
        match session.attributes.get(VALUE) {
            Some(value) => Self::Value(value),
            None if session.attributes.contains_key(MEMBERS) => Self::Object(session),
            None => match session.sets.get(SET).filter(|set| !set.members.is_empty()) {
                Some(set) => Self::Set(&set.members),
                None => Self::Hash(&session.attributes),
            },
        }
    }

    /// The string. None of anything else.
    pub(in crate::redis) fn value(&self) -> Option<Bytes> {
        match self {
            Self::Value(value) => Some(bytes_of(value)),
            Self::Object(session) => Some(object(session)),
            Self::Hash(_) | Self::Set(_) => None,
        }
    }

    /// The fields of a hash.
    ///
    /// # Errors
    /// It is something else.
    pub(in crate::redis) fn fields(&self) -> Answer<&'a BTreeMap<String, pb::Value>> {
        if let Self::Hash(fields) = self { Ok(fields) } else { error(WRONG_TYPE) }
    }

    /// The members of a set.
    ///
    /// # Errors
    /// It is something else.
    pub(in crate::redis) fn members(&self) -> Answer<&'a [Bytes]> {
        match self {
            Self::Set(members) => Ok(members),
            Self::Hash(fields) if fields.is_empty() => Ok(&[]),
            _ => error(WRONG_TYPE),
        }
    }
}

/// Has a new session keep the name of its key.
pub(super) fn keep_name(name: &Bytes, changes: &mut pb::Changes) {
    let value = pb::Value { kind: Some(Kind::Data(name.clone())) };
    changes.set_attributes.insert(KEY.to_owned(), value);
}

/// Takes the name of its key out of a session: it is no content.
pub(super) fn without_name(session: &mut pb::Session) {
    session.attributes.remove(KEY);
}

/// The name of a session's key, if it has kept it.
pub(super) fn kept_name(mut record: LiveRecord<'_>) -> Result<Option<Bytes>, DecodeError> {
    let mut found = None;
    record.view.entries(&[KEY], |entry| {
        if let Entry::Attribute(_, held) = entry {
            found = Some(held.shared().bytes);
        }
    })?;
    Ok(found)
}

/// An attribute of whatever kind.
pub(in crate::redis) fn bytes_of(value: &pb::Value) -> Bytes {
    match &value.kind {
        Some(Kind::Data(bytes)) => bytes.clone(),
        Some(Kind::Text(text) | Kind::Json(text)) => Bytes::copy_from_slice(text.as_bytes()),
        None => Bytes::new(),
    }
}

/// The object that the attributes of a session are: first the members in the order that was written last, then those
/// that others have added at the same time.
fn object(session: &pb::Session) -> Bytes {
    let mut members =
        json_members(session).into_iter().map(|(name, value)| (name, value.as_bytes())).collect();
    join(in_order(order(session), &mut members).iter().chain(&members).copied()).into()
}

/// The names of the members, as a JSON array.
fn order(session: &pb::Session) -> &str {
    let order = session.attributes.get(MEMBERS).map(|value| &value.kind);
    if let Some(Some(Kind::Json(text))) = order { text } else { "[]" }
}

/// What an edit changes of the session that is held; none is held where a new one is made. `seen` is what the request
/// has read of the same life.
///
/// # Errors
/// The edit does not fit what is there.
pub(super) fn changes(
    edit: &Edit,
    rule: &Rule,
    held: Option<&pb::Session>,
    seen: Option<&Seen>,
) -> Answer<pb::Changes> {
    match edit {
        Edit::Fields { set, remove } => {
            if set.iter().any(|(name, _)| RESERVED.contains(&name.as_str())) {
                return error("ERR redis.value, redis.members and redis.key cannot be names of fields");
            }
            if let Some(held) = held {
                Content::of(held).fields()?;
            }
            let set = set.iter().map(|(name, value)| (name.clone(), text_or_data(value)));
            let (set_attributes, remove_attributes) = (set.collect(), remove.clone());
            Ok(pb::Changes { set_attributes, remove_attributes, ..pb::Changes::default() })
        }
        Edit::Members { add, remove } => {
            if let Some(held) = held {
                Content::of(held).members()?;
            }
            Ok(set_changes(add.clone(), remove.clone()))
        }
        Edit::Replace { value, .. } => Ok(whole(value, held)),
        Edit::Value(value) => {
            if seen.is_some_and(|seen| seen.is(value)) {
                // A request that has changed nothing must not undo what another one has changed meanwhile.
                return Ok(pb::Changes::default());
            }
            let members = if rule.is_json { split(value).filter(fits) } else { None };
            let mut changes = match &members {
                Some(members) => member_changes(members, held, seen),
                None => whole(value, held),
            };
            if let Some(Content::Set(members)) = held.map(Content::of) {
                changes.change_sets = set_changes(Vec::new(), members.to_vec()).change_sets;
            }
            Ok(changes)
        }
    }
}

fn set_changes(add: Vec<Bytes>, remove: Vec<Bytes>) -> pb::Changes {
    let change = pb::SetChange { name: SET.to_owned(), add, remove };
    pb::Changes { change_sets: vec![change], ..pb::Changes::default() }
}

/// Whether all members can be attributes.
fn fits(members: &Members<'_>) -> bool {
    let is_name = |name: &str| (1..=NAME_BYTES_MAX).contains(&name.len()) && !RESERVED.contains(&name);
    members.0.len() <= MEMBERS_MAX
        && members.0.iter().all(|(name, _)| is_name(name))
        && members.by_name().is_some()
}

/// What must be there for an edit to be made.
pub(super) fn expected(edit: &Edit) -> Vec<pb::Expectation> {
    let Edit::Replace { held, .. } = edit else { return Vec::new() };
    let value = pb::Value { kind: Some(Kind::Data(held.clone())) };
    vec![pb::Expectation { name: VALUE.to_owned(), value: Some(value) }]
}

/// One attribute in the place of all that there are.
fn whole(value: &Bytes, held: Option<&pb::Session>) -> pb::Changes {
    let names = held.into_iter().flat_map(|held| held.attributes.keys());
    let remove_attributes = names.filter(|name| *name != VALUE).cloned().collect();
    let value = pb::Value { kind: Some(Kind::Data(value.clone())) };
    pb::Changes {
        set_attributes: [(VALUE.to_owned(), value)].into(),
        remove_attributes,
        ..pb::Changes::default()
    }
}

/// What the request has changed of what it had read; of all that is there if that is not known.
fn member_changes(members: &Members<'_>, held: Option<&pb::Session>, seen: Option<&Seen>) -> pb::Changes {
    let new = members.by_name().unwrap_or_default();
    // A member that the request has not changed is there only if the object is held in members.
    let object = held.filter(|held| matches!(Content::of(held), Content::Object(_)));
    let read = match seen {
        Some(Seen::Value { text: Some(text), .. }) if object.is_some() => split(text).filter(fits),
        _ => None,
    };
    let there: BTreeMap<&str, &str> = match &read {
        Some(read) => read.by_name().unwrap_or_default(),
        None => object.map(json_members).unwrap_or_default(),
    };
    let is_new = |(name, value): &(&&str, &&str)| there.get(**name) != Some(*value);
    let mut set_attributes: BTreeMap<String, pb::Value> = new
        .iter()
        .filter(is_new)
        .map(|(name, value)| ((*name).to_owned(), json((*value).to_owned())))
        .collect();
    let mut remove_attributes: Vec<String> =
        there.keys().filter(|name| !new.contains_key(*name)).map(|name| (*name).to_owned()).collect();
    if let Some(held) = held
        && object.is_none()
    {
        // It was a value or a hash.
        remove_attributes = held
            .attributes
            .keys()
            .filter(|name| *name != MEMBERS && !new.contains_key(name.as_str()))
            .cloned()
            .collect();
    }
    let before = object.map(order).map(names).unwrap_or_default();
    let names: Vec<&str> = members.0.iter().map(|(name, _)| &**name).collect();
    let stay = |name: &&str| !names.contains(name) && !remove_attributes.iter().any(|gone| gone == name);
    let added: Vec<&str> = before.iter().map(|name| &**name).filter(stay).collect();
    let is_order_new =
        object.is_none() || !before.iter().filter(|name| names.contains(&name.as_ref())).eq(names.iter());
    if is_order_new {
        let order = serde_json::Value::from_iter(names.into_iter().chain(added));
        set_attributes.insert(MEMBERS.to_owned(), json(order.to_string()));
    }
    pb::Changes { set_attributes, remove_attributes, ..pb::Changes::default() }
}

fn json_members(session: &pb::Session) -> BTreeMap<&str, &str> {
    let members = session.attributes.iter().filter(|(name, _)| *name != MEMBERS);
    members
        .filter_map(|(name, value)| match &value.kind {
            Some(Kind::Json(text)) => Some((name.as_str(), text.as_str())),
            _ => None,
        })
        .collect()
}

fn json(text: String) -> pb::Value {
    pb::Value { kind: Some(Kind::Json(text)) }
}

/// Text where it is some, so that other clients read it as such.
fn text_or_data(value: &Bytes) -> pb::Value {
    let text = std::str::from_utf8(value).map(str::to_owned);
    pb::Value { kind: Some(text.map_or_else(|_| Kind::Data(value.clone()), Kind::Text)) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::config::AfterDelete;
    use crate::redis::keyspace::principal::principal;

    type Document = Vec<(String, u8)>;

    fn rule() -> Rule {
        let principal = ["passport", "user"].map(str::to_owned).into();
        Rule { after_delete: AfterDelete::Never, is_json: true, principal, ..Rule::default() }
    }

    fn document() -> impl Strategy<Value = Document> {
        let members = prop::collection::btree_map("[a-f]", any::<u8>(), 0..6);
        members.prop_map(|members| members.into_iter().collect::<Vec<_>>()).prop_shuffle()
    }

    fn text(document: &Document) -> Bytes {
        let values: Vec<String> = document.iter().map(|(_, value)| value.to_string()).collect();
        join(document.iter().zip(&values).map(|((name, _), value)| (name.as_str(), value.as_bytes()))).into()
    }

    /// Writes a string as the engine does.
    fn write(session: &mut pb::Session, value: Bytes, seen: Option<&Seen>) -> pb::Changes {
        let changes = changes(&Edit::Value(value), &rule(), Some(session), seen).unwrap();
        changes.remove_attributes.iter().for_each(|name| drop(session.attributes.remove(name)));
        session.attributes.extend(changes.set_attributes.clone());
        changes
    }

    fn value(session: &pb::Session) -> Bytes {
        Content::of(session).value().unwrap()
    }

    fn seen(session: &pb::Session) -> Seen {
        Seen::of(0, &Content::of(session), &rule())
    }

    proptest! {
        #[test]
        fn a_value_reads_back_as_it_was_written(
            values in prop::collection::vec(prop_oneof![
                document().prop_map(|document| text(&document)),
                prop::collection::vec(any::<u8>(), 0..9).prop_map(Bytes::from),
            ], 1..6),
            is_read in any::<bool>(),
        ) {
            let mut session = pb::Session::default();
            for written in values {
                let read = (is_read && !session.attributes.is_empty()).then(|| seen(&session));
                write(&mut session, written.clone(), read.as_ref());
                prop_assert_eq!(value(&session), written);
            }
        }

        #[test]
        fn requests_under_way_at_the_same_time_keep_each_others_members(
            [before, one, other] in [document(), document(), document()],
        ) {
            let mut session = pb::Session::default();
            write(&mut session, text(&before), None);
            let read = seen(&session);
            write(&mut session, text(&one), Some(&read));
            write(&mut session, text(&other), Some(&read));
            let of = |document: &Document| document.iter().cloned().collect::<BTreeMap<_, _>>();
            let (before, one, other) = (of(&before), of(&one), of(&other));
            let told = value(&session);
            let told = split(&told).unwrap();
            let told = told.by_name().unwrap();
            for name in ["a", "b", "c", "d", "e", "f"] {
                let changed = |document: &BTreeMap<String, u8>| document.get(name) != before.get(name);
                let expected = if changed(&other) { other.get(name) } else { one.get(name) }.map(u8::to_string);
                prop_assert_eq!(told.get(name).copied(), expected.as_deref(), "{}", name);
            }
        }
    }

    #[test]
    fn what_was_read_and_not_changed_is_no_change() {
        let mut session = pb::Session::default();
        for text in [r#"{"a":1}"#, "whole"] {
            write(&mut session, text.into(), None);
            let read = seen(&session);
            write(&mut session, "another".into(), None);
            assert_eq!(write(&mut session, text.into(), Some(&read)), pb::Changes::default());
            assert_eq!(value(&session), "another");
        }
    }

    #[test]
    fn an_object_replaces_a_whole_value_and_members_that_two_regions_wrote_at_once() {
        let mut session = pb::Session::default();
        write(&mut session, r#"{"a":1,"b":1}"#.into(), None);
        session.attributes.extend(whole(&"of another region".into(), None).set_attributes);
        write(&mut session, r#"{"a":1}"#.into(), None);
        assert_eq!(value(&session), r#"{"a":1}"#);
    }

    #[test]
    fn unchanged_members_stay_when_an_object_goes_from_whole_to_members_or_back() {
        let with = |names: &[&str]| {
            text(&["kept"].iter().chain(names).map(|name| ((*name).to_owned(), 1)).collect())
        };
        let (long, many) =
            ("n".repeat(NAME_BYTES_MAX + 1), Vec::from_iter((0..MEMBERS_MAX).map(|it| it.to_string())));
        let mut documents =
            ["fit", "", "kept", &long, VALUE, MEMBERS, KEY].map(|name| with(&[name])).to_vec();
        documents.push(with(&Vec::from_iter(many.iter().map(String::as_str))));
        for first in &documents {
            for second in &documents {
                let mut session = pb::Session::default();
                write(&mut session, first.clone(), None);
                let read = seen(&session);
                write(&mut session, second.clone(), Some(&read));
                without_name(&mut session);
                assert_eq!(value(&session), second);
            }
        }
    }

    #[test]
    fn a_hash_is_no_string() {
        let mut session = pb::Session::default();
        let edit = Edit::Fields { set: vec![("user".to_owned(), "ada".into())], remove: Vec::new() };
        let made = changes(&edit, &rule(), None, None).unwrap();
        session.attributes.extend(made.set_attributes);
        assert_eq!(bytes_of(&Content::of(&session).fields().unwrap()["user"]), "ada");
        assert_eq!(Content::of(&session).value(), None);
        write(&mut session, "value".into(), None);
        assert!(
            Content::of(&session).fields().is_err() && changes(&edit, &rule(), Some(&session), None).is_err()
        );
    }

    #[test]
    fn who_is_logged_in_is_told_by_what_changes() {
        let path = rule().principal;
        let mut session = pb::Session::default();
        let mut told = |text: &'static str| principal(&path, &write(&mut session, text.into(), None));
        assert_eq!(told(r#"{"cookie":{}}"#), None);
        assert_eq!(told(r#"{"cookie":{},"passport":{"user":"ada"}}"#).as_deref(), Some("ada"));
        assert_eq!(told(r#"{"cookie":{},"passport":{"user":"ada"},"n":1}"#), None);
        assert_eq!(told(r#"{"cookie":{},"passport":{"user":17}}"#).as_deref(), Some("17"));
        assert_eq!(told(r#"{"cookie":{},"passport":{}}"#).as_deref(), Some(""));
        assert_eq!(told(r#"{ "passport": {"user": "eve"} }"#).as_deref(), Some("eve"));
        let field = pb::Changes {
            set_attributes: [("user".to_owned(), text_or_data(&"ada".into()))].into(),
            ..pb::Changes::default()
        };
        assert_eq!(principal(&["user".to_owned()], &field).as_deref(), Some("ada"));
    }
}
