//! Decodes the session changes in a request, and rejects malformed or contradictory ones. The engine checks
//! the size limits.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::IgnoredAny;
use sojourn_base::status::Failure;
use sojourn_model::command::{Changes, Expectation, SetChange};
use sojourn_model::session::{AuthBlock, Name, Value, ValueKind, VersionVector};
use sojourn_proto::session::v1 as pb;
use sojourn_service::coordinator::SessionChanges;

/// The maximum number of preconditions (`expected_here`) in one update.
const EXPECTATIONS_MAX: usize = 64;

/// Decodes and validates the session changes in a request.
///
/// # Errors
/// Fails if a field is malformed or contradicts another field. The error names the field.
pub(crate) fn changes(message: &pb::Changes) -> Result<SessionChanges, Failure> {
    if let Some(twice) =
        message.remove_attributes.iter().find(|name| message.set_attributes.contains_key(*name))
    {
        let allowed = "free of names that are also in changes.set_attributes";
        return Err(Failure::field("changes.remove_attributes", allowed).with("name", twice));
    }
    let changes = Changes {
        set_attributes: message.set_attributes.iter().map(attribute).collect::<Result<_, _>>()?,
        remove_attributes: removed(&message.remove_attributes)?,
        add_counters: message.add_counters.iter().map(counter).collect::<Result<_, _>>()?,
        change_sets: sets(&message.change_sets)?,
        set_auth: message.set_auth.as_ref().map(auth),
    };
    Ok(SessionChanges { changes, device: message.device.clone() })
}

fn name(field: &str, name: &str) -> Result<Name, Failure> {
    if name.is_empty() { Err(Failure::field(field, "a non-empty name")) } else { Ok(Arc::from(name)) }
}

/// Decodes the preconditions of a conditional update.
///
/// # Errors
/// Fails if there are too many preconditions, if a name is repeated, or if a precondition is malformed.
pub(crate) fn expectations(messages: &[pb::Expectation]) -> Result<Vec<Expectation>, Failure> {
    const FIELD: &str = "expected_here";
    if messages.len() > EXPECTATIONS_MAX {
        let allowed = format!("a list of at most {EXPECTATIONS_MAX} expectations");
        return Err(Failure::field(FIELD, &allowed).with("actual", messages.len()));
    }
    let mut seen = BTreeSet::new();
    if let Some(twice) = messages.iter().find(|expected| !seen.insert(&expected.name)) {
        return Err(Failure::field(FIELD, "free of duplicate names").with("name", &twice.name));
    }
    let one = |pb::Expectation { name: key, value: held }: &pb::Expectation| {
        let value = held.as_ref().map(|held| value(FIELD, key, held)).transpose()?;
        Ok(Expectation { name: name(FIELD, key)?, value })
    };
    messages.iter().map(one).collect()
}

fn attribute((key, held): (&String, &pb::Value)) -> Result<(Name, Value), Failure> {
    let field = "changes.set_attributes";
    let value = value(field, key, held)?;
    Ok((name(field, key)?, value))
}

fn value(field: &str, key: &str, value: &pb::Value) -> Result<Value, Failure> {
    let copied = |text: &String| Bytes::copy_from_slice(text.as_bytes());
    Ok(match &value.kind {
        Some(pb::value::Kind::Data(bytes)) => Value { kind: ValueKind::Data, bytes: bytes.clone() },
        Some(pb::value::Kind::Text(text)) => Value { kind: ValueKind::Text, bytes: copied(text) },
        Some(pb::value::Kind::Json(json)) => {
            // Check only the RFC 8259 grammar. Stored documents contain long numbers, unpaired surrogates and
            // deep nesting, and interpreting those is up to the reader.
            if serde_json::from_str::<IgnoredAny>(json).is_err() {
                return Err(Failure::field(field, "valid JSON in every json value").with("name", key));
            }
            Value { kind: ValueKind::Json, bytes: copied(json) }
        }
        None => {
            return Err(Failure::field(field, "a data, text or json value for each name").with("name", key));
        }
    })
}

fn removed(names: &[String]) -> Result<Vec<Name>, Failure> {
    let distinct: BTreeSet<&String> = names.iter().collect();
    distinct.into_iter().map(|key| name("changes.remove_attributes", key)).collect()
}

fn counter((key, amount): (&String, &i64)) -> Result<(Name, i64), Failure> {
    Ok((name("changes.add_counters", key)?, *amount))
}

fn sets(messages: &[pb::SetChange]) -> Result<Vec<SetChange>, Failure> {
    const FIELD: &str = "changes.change_sets";
    let mut seen = BTreeSet::new();
    let mut changes = Vec::with_capacity(messages.len());
    for message in messages {
        if !seen.insert(&message.name) {
            return Err(Failure::field(FIELD, "free of duplicate set names").with("name", &message.name));
        }
        let add: BTreeSet<&Bytes> = message.add.iter().collect();
        let remove: BTreeSet<&Bytes> = message.remove.iter().collect();
        if !add.is_disjoint(&remove) {
            let allowed = "free of members that are both added and removed";
            return Err(Failure::field(FIELD, allowed).with("name", &message.name));
        }
        changes.push(SetChange {
            name: name(FIELD, &message.name)?,
            add: add.into_iter().cloned().collect(),
            remove: remove.into_iter().cloned().collect(),
        });
    }
    Ok(changes)
}

fn auth(message: &pb::AuthBlock) -> AuthBlock {
    let shared = |names: &[String]| names.iter().map(|name| Arc::from(&**name)).collect();
    AuthBlock {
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

    fn text(text: &str) -> pb::Value {
        pb::Value { kind: Some(pb::value::Kind::Text(text.into())) }
    }

    #[track_caller]
    fn refused(message: pb::Changes) -> String {
        let error = changes(&message).expect_err("refused");
        assert_eq!(error.reason(), Reason::InvalidField);
        error.into_error().message
    }

    #[test]
    fn everything_in_a_request_is_carried_over() {
        let message = pb::Changes {
            set_attributes: [("a".to_owned(), text("1"))].into(),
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
        let SessionChanges { changes, device } = changes(&message).unwrap();
        assert_eq!(device, "phone");
        assert_eq!(changes.set_attributes.len(), 1);
        assert_eq!(changes.remove_attributes, [Name::from("b")]);
        assert_eq!(changes.add_counters, [(Name::from("c"), -2)]);
        assert_eq!(changes.change_sets[0].add, ["x", "y"]);
        assert_eq!(&*changes.set_auth.unwrap().principal, "ada");
    }

    #[test]
    fn contradictions_are_refused() {
        let both = pb::Changes {
            set_attributes: [("a".to_owned(), text("1"))].into(),
            remove_attributes: vec!["a".into()],
            ..Default::default()
        };
        assert!(refused(both).contains("remove_attributes"));
        let set = pb::SetChange { name: "s".into(), add: vec!["x".into()], remove: vec!["x".into()] };
        assert!(refused(pb::Changes { change_sets: vec![set], ..Default::default() }).contains("both"));
        let set = pb::SetChange { name: "s".into(), ..Default::default() };
        let twice = pb::Changes { change_sets: vec![set.clone(), set], ..Default::default() };
        assert!(refused(twice).contains("duplicate set names"));
    }

    #[test]
    fn values_must_be_what_they_say() {
        let attribute =
            |value| pb::Changes { set_attributes: [("a".to_owned(), value)].into(), ..Default::default() };
        assert!(refused(attribute(pb::Value { kind: None })).contains("data, text or json"));
        let json = |json: &str| pb::Value { kind: Some(pb::value::Kind::Json(json.into())) };
        assert!(refused(attribute(json("{secret"))).contains("valid JSON"));
        assert!(!refused(attribute(json("{secret"))).contains("secret"));
        assert!(changes(&attribute(json("{\"a\": [1]}"))).is_ok());
        let unnamed = pb::Changes { remove_attributes: vec![String::new()], ..Default::default() };
        assert!(refused(unnamed).contains("non-empty"));
    }
}
