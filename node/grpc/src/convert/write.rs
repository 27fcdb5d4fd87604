//! Decodes the session changes in a request, and rejects malformed or contradictory ones. The engine checks
//! the size limits.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::IgnoredAny;
use sojourn_base::status::Failure;
use sojourn_model::command::{AttributePrecondition, Changes, SetMemberChanges};
use sojourn_model::session::{AuthState, SessionFieldName, Value, ValueKind, VersionVector};
use sojourn_proto::session::v1 as pb;
use sojourn_service::coordinator::SessionChanges;

/// The maximum number of preconditions in one conditional update. The request lists them in its
/// `expected_here` field.
const PRECONDITIONS_PER_UPDATE_MAX: usize = 64;

/// Decodes and validates the session changes in a request.
///
/// # Errors
/// Fails if a field is malformed or contradicts another field. The error names the field.
pub(crate) fn decode_changes(message: &pb::Changes) -> Result<SessionChanges, Failure> {
    if let Some(conflicting_name) =
        message.remove_attributes.iter().find(|name| message.set_attributes.contains_key(*name))
    {
        let allowed = "free of names that are also in changes.set_attributes";
        return Err(Failure::invalid_field("changes.remove_attributes", allowed)
            .with_metadata("name", conflicting_name));
    }
    let changes = Changes {
        set_attributes: message.set_attributes.iter().map(decode_attribute).collect::<Result<_, _>>()?,
        remove_attributes: decode_removed_attributes(&message.remove_attributes)?,
        add_counters: message.add_counters.iter().map(decode_counter).collect::<Result<_, _>>()?,
        change_sets: decode_set_changes(&message.change_sets)?,
        set_auth: message.set_auth.as_ref().map(decode_auth_state),
    };
    Ok(SessionChanges { changes, device: message.device.clone() })
}

fn decode_nonempty_name(field: &str, name: &str) -> Result<SessionFieldName, Failure> {
    if name.is_empty() { Err(Failure::invalid_field(field, "a non-empty name")) } else { Ok(Arc::from(name)) }
}

/// Decodes the preconditions of a conditional update.
///
/// # Errors
/// Fails if there are too many preconditions, if a name is repeated, or if a precondition is malformed.
pub(crate) fn decode_preconditions(
    messages: &[pb::Expectation],
) -> Result<Vec<AttributePrecondition>, Failure> {
    const REQUEST_FIELD_PATH: &str = "expected_here";
    if messages.len() > PRECONDITIONS_PER_UPDATE_MAX {
        let allowed = format!("a list of at most {PRECONDITIONS_PER_UPDATE_MAX} expectations");
        return Err(
            Failure::invalid_field(REQUEST_FIELD_PATH, &allowed).with_metadata("actual", messages.len())
        );
    }
    let mut seen = BTreeSet::new();
    if let Some(duplicate) = messages.iter().find(|expected| !seen.insert(&expected.name)) {
        return Err(Failure::invalid_field(REQUEST_FIELD_PATH, "free of duplicate names")
            .with_metadata("name", &duplicate.name));
    }
    let decode_one = |pb::Expectation { name: key, value: expected_value }: &pb::Expectation| {
        let value = expected_value
            .as_ref()
            .map(|expected_value| decode_value(REQUEST_FIELD_PATH, key, expected_value))
            .transpose()?;
        Ok(AttributePrecondition { name: decode_nonempty_name(REQUEST_FIELD_PATH, key)?, value })
    };
    messages.iter().map(decode_one).collect()
}

fn decode_attribute((key, message): (&String, &pb::Value)) -> Result<(SessionFieldName, Value), Failure> {
    let field = "changes.set_attributes";
    let value = decode_value(field, key, message)?;
    Ok((decode_nonempty_name(field, key)?, value))
}

fn decode_value(field: &str, key: &str, value: &pb::Value) -> Result<Value, Failure> {
    let copied = |text: &String| Bytes::copy_from_slice(text.as_bytes());
    Ok(match &value.kind {
        Some(pb::value::Kind::Data(bytes)) => Value { kind: ValueKind::Data, bytes: bytes.clone() },
        Some(pb::value::Kind::Text(text)) => Value { kind: ValueKind::Text, bytes: copied(text) },
        Some(pb::value::Kind::Json(json)) => {
            // Check only the RFC 8259 grammar. Stored documents contain long numbers, unpaired surrogates and
            // deep nesting, and interpreting those is up to the reader.
            if serde_json::from_str::<IgnoredAny>(json).is_err() {
                return Err(Failure::invalid_field(field, "valid JSON in every json value")
                    .with_metadata("name", key));
            }
            Value { kind: ValueKind::Json, bytes: copied(json) }
        }
        None => {
            return Err(Failure::invalid_field(field, "a data, text or json value for each name")
                .with_metadata("name", key));
        }
    })
}

fn decode_removed_attributes(names: &[String]) -> Result<Vec<SessionFieldName>, Failure> {
    let distinct: BTreeSet<&String> = names.iter().collect();
    distinct.into_iter().map(|key| decode_nonempty_name("changes.remove_attributes", key)).collect()
}

fn decode_counter((key, amount): (&String, &i64)) -> Result<(SessionFieldName, i64), Failure> {
    Ok((decode_nonempty_name("changes.add_counters", key)?, *amount))
}

fn decode_set_changes(messages: &[pb::SetChange]) -> Result<Vec<SetMemberChanges>, Failure> {
    const REQUEST_FIELD_PATH: &str = "changes.change_sets";
    let mut seen = BTreeSet::new();
    let mut changes = Vec::with_capacity(messages.len());
    for message in messages {
        if !seen.insert(&message.name) {
            return Err(Failure::invalid_field(REQUEST_FIELD_PATH, "free of duplicate set names")
                .with_metadata("name", &message.name));
        }
        let add: BTreeSet<&Bytes> = message.add.iter().collect();
        let remove: BTreeSet<&Bytes> = message.remove.iter().collect();
        if !add.is_disjoint(&remove) {
            let allowed = "free of members that are both added and removed";
            return Err(
                Failure::invalid_field(REQUEST_FIELD_PATH, allowed).with_metadata("name", &message.name)
            );
        }
        changes.push(SetMemberChanges {
            name: decode_nonempty_name(REQUEST_FIELD_PATH, &message.name)?,
            add: add.into_iter().cloned().collect(),
            remove: remove.into_iter().cloned().collect(),
        });
    }
    Ok(changes)
}

fn decode_auth_state(message: &pb::AuthBlock) -> AuthState {
    let shared = |names: &[String]| names.iter().map(|name| Arc::from(&**name)).collect();
    AuthState {
        principal: message.principal.as_str().into(),
        level: message.level,
        methods: shared(&message.methods),
        auth_time_ms: message.auth_time_ms,
        roles: shared(&message.roles),
        csrf_secret: message.csrf_secret.clone(),
        epoch_seen: VersionVector::new(),
    }
}

#[cfg(test)]
mod tests {
    use sojourn_base::status::Reason;

    use super::*;

    fn text_value(text: &str) -> pb::Value {
        pb::Value { kind: Some(pb::value::Kind::Text(text.into())) }
    }

    #[track_caller]
    fn rejection_message(message: pb::Changes) -> String {
        let error = decode_changes(&message).expect_err("refused");
        assert_eq!(error.reason(), Reason::InvalidField);
        error.into_error().message
    }

    #[test]
    fn decodes_every_kind_of_change() {
        let message = pb::Changes {
            set_attributes: [("a".to_owned(), text_value("1"))].into(),
            remove_attributes: vec!["b".into(), "b".into()],
            add_counters: [("c".to_owned(), -2)].into(),
            change_sets: vec![pb::SetChange {
                name: "s".into(),
                add: vec!["y".into(), "x".into(), "x".into()],
                remove: vec!["z".into()],
            }],
            set_auth: Some(pb::AuthBlock { principal: "ada".into(), level: 2, ..Default::default() }),
            device: "phone".into(),
        };
        let SessionChanges { changes, device } = decode_changes(&message).unwrap();
        assert_eq!(device, "phone");
        assert_eq!(changes.set_attributes.len(), 1);
        assert_eq!(changes.remove_attributes, [SessionFieldName::from("b")]);
        assert_eq!(changes.add_counters, [(SessionFieldName::from("c"), -2)]);
        assert_eq!(changes.change_sets[0].add, ["x", "y"]);
        assert_eq!(&*changes.set_auth.unwrap().principal, "ada");
    }

    #[test]
    fn rejects_contradictory_changes() {
        let both = pb::Changes {
            set_attributes: [("a".to_owned(), text_value("1"))].into(),
            remove_attributes: vec!["a".into()],
            ..Default::default()
        };
        assert!(rejection_message(both).contains("remove_attributes"));
        let set = pb::SetChange { name: "s".into(), add: vec!["x".into()], remove: vec!["x".into()] };
        assert!(
            rejection_message(pb::Changes { change_sets: vec![set], ..Default::default() }).contains("both")
        );
        let set = pb::SetChange { name: "s".into(), ..Default::default() };
        let twice = pb::Changes { change_sets: vec![set.clone(), set], ..Default::default() };
        assert!(rejection_message(twice).contains("duplicate set names"));
    }

    #[test]
    fn rejects_malformed_values_and_empty_names() {
        let attribute =
            |value| pb::Changes { set_attributes: [("a".to_owned(), value)].into(), ..Default::default() };
        assert!(rejection_message(attribute(pb::Value { kind: None })).contains("data, text or json"));
        let json = |json: &str| pb::Value { kind: Some(pb::value::Kind::Json(json.into())) };
        assert!(rejection_message(attribute(json("{secret"))).contains("valid JSON"));
        assert!(!rejection_message(attribute(json("{secret"))).contains("secret"));
        assert!(decode_changes(&attribute(json("{\"a\": [1]}"))).is_ok());
        let unnamed = pb::Changes { remove_attributes: vec![String::new()], ..Default::default() };
        assert!(rejection_message(unnamed).contains("non-empty"));
    }
}
