//! Derives what a Redis request wrote and what its reply reveals, for each element of its key.
//!
//! An element (or slot) is a part of a key on which writes can conflict: a string value, a hash field, a set
//! member, or one of two keys that are written together.

use super::RedisOperation;
use crate::internal::plan::redis::{ELEMENTS_PER_HASH_OR_SET, KeyKind, WorkloadCommand};
use crate::internal::record::RedisReply;

/// The value of a Redis string, hash field or set member, or `None` if it is absent. Each test request writes
/// its own request ID as the value.
pub(crate) type RedisElementValue = Option<usize>;

/// What a Redis reply reveals about the value of one string, hash field or set member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ObservedValue {
    Exactly(RedisElementValue),
    PresentWithAnyValue,
    /// The request with this ID did not write the observed value. The value is absent, or another request
    /// wrote it.
    NotWrittenByRequest(usize),
}

impl ObservedValue {
    pub(super) fn matches(self, value: RedisElementValue) -> bool {
        match self {
            Self::Exactly(seen) => seen == value,
            Self::PresentWithAnyValue => value.is_some(),
            Self::NotWrittenByRequest(id) => value != Some(id),
        }
    }
}

fn element_indexes_for_key_kind(kind: KeyKind) -> std::ops::Range<u8> {
    match kind {
        KeyKind::Hash | KeyKind::Set | KeyKind::SortedSet => 0..ELEMENTS_PER_HASH_OR_SET,
        KeyKind::AtomicKeyPair => 0..2,
        _ => 0..1,
    }
}

/// Returns the elements of a key (its string value, hash fields or set members) that `operation` wrote, as
/// `(element index, new value)` pairs. For a failed operation, returns what it may have written.
pub(super) fn elements_written_by(operation: &RedisOperation) -> Vec<(u8, RedisElementValue)> {
    let own_value = Some(operation.request.id);
    let write_all_slots =
        |value| element_indexes_for_key_kind(operation.request.key.kind).map(|slot| (slot, value)).collect();
    match (operation.request.command, &operation.reply) {
        _ if operation.is_read() => Vec::new(),
        (
            WorkloadCommand::Increment
            | WorkloadCommand::Rename(_)
            | WorkloadCommand::RefreshTtl
            | WorkloadCommand::AddFillerMembers,
            _,
        )
        | (WorkloadCommand::SetIfAbsent(_) | WorkloadCommand::CommitTwoWatchedKeys(_), RedisReply::Nil)
        | (
            WorkloadCommand::ReleaseLock(_) | WorkloadCommand::RemoveFieldOrMember(_),
            RedisReply::Integer(0),
        ) => Vec::new(),
        _ if operation.is_delete() => write_all_slots(None),
        (WorkloadCommand::PutFieldOrMember(slot), _) => vec![(slot, own_value)],
        (WorkloadCommand::RemoveFieldOrMember(slot), _) => vec![(slot, None)],
        _ => write_all_slots(own_value),
    }
}

/// Returns the values that the reply to `operation` shows the key had before the operation, as `(element
/// index, value)` pairs. An element is a string value, a hash field or a set member.
///
/// Returns `None` if the reply is not a valid Redis reply to the command.
pub(super) fn prior_values_implied_by_reply(
    operation: &RedisOperation,
    others: &[&RedisOperation],
) -> Option<Vec<(u8, ObservedValue)>> {
    use RedisReply::{Array, Integer, Nil, Text};
    const ABSENT: ObservedValue = ObservedValue::Exactly(None);
    let kind = operation.request.key.kind;
    Some(match (operation.request.command, kind, &operation.reply) {
        (_, KeyKind::Counter | KeyKind::RenamedKey, _)
        | (
            WorkloadCommand::Set(_)
            | WorkloadCommand::PutFieldOrMember(_)
            | WorkloadCommand::RemoveFieldOrMember(_)
            | WorkloadCommand::AddFillerMembers
            | WorkloadCommand::FlushDatabase
            | WorkloadCommand::FlushAll,
            _,
            Text(_),
        )
        | (WorkloadCommand::CommitTwoWatchedKeys(_), _, Nil) => Vec::new(),
        // A transaction commits only if the watched keys still have the values that were read.
        (WorkloadCommand::CommitTwoWatchedKeys(watch), _, Array(_)) => {
            prior_values_implied_by_reply(others.iter().find(|other| other.request.id == watch)?, others)?
        }
        (WorkloadCommand::ReadOneOfTwoKeys(index), _, reply) => vec![(index, parse_observed_value(reply)?)],
        (_, KeyKind::AtomicKeyPair, Array(items)) if items.len() == 2 => {
            vec![(0, parse_observed_value(&items[0])?), (1, parse_observed_value(&items[1])?)]
        }
        (WorkloadCommand::Read, KeyKind::Hash | KeyKind::Set | KeyKind::SortedSet, Array(items)) => {
            let mut observed: Vec<_> =
                element_indexes_for_key_kind(kind).map(|slot| (slot, ABSENT)).collect();
            for entry in items.chunks(if kind == KeyKind::Hash { 2 } else { 1 }) {
                let value =
                    entry.get(1).map_or(Some(ObservedValue::PresentWithAnyValue), parse_observed_value)?;
                observed.get_mut(parse_number(&entry[0])?)?.1 = value;
            }
            observed
        }
        (WorkloadCommand::Read | WorkloadCommand::GetSet | WorkloadCommand::GetDel, _, reply) => {
            vec![(0, parse_observed_value(reply)?)]
        }
        (WorkloadCommand::SetIfAbsent(_), _, Text(_)) => vec![(0, ABSENT)],
        (WorkloadCommand::SetIfAbsent(_), _, Nil) => vec![(0, ObservedValue::PresentWithAnyValue)],
        (WorkloadCommand::Delete | WorkloadCommand::RefreshTtl, _, Integer(0)) => {
            element_indexes_for_key_kind(kind).map(|slot| (slot, ABSENT)).collect()
        }
        (WorkloadCommand::Delete, KeyKind::Hash | KeyKind::Set | KeyKind::SortedSet, Integer(1)) => {
            Vec::new()
        }
        (WorkloadCommand::Delete | WorkloadCommand::RefreshTtl, _, Integer(1)) => {
            vec![(0, ObservedValue::PresentWithAnyValue)]
        }
        (WorkloadCommand::PutFieldOrMember(slot), _, Integer(1))
        | (WorkloadCommand::RemoveFieldOrMember(slot), _, Integer(0)) => {
            vec![(slot, ABSENT)]
        }
        (WorkloadCommand::PutFieldOrMember(slot), _, Integer(0))
        | (WorkloadCommand::RemoveFieldOrMember(slot), _, Integer(1)) => {
            vec![(slot, ObservedValue::PresentWithAnyValue)]
        }
        (WorkloadCommand::ReleaseLock(holder), _, Integer(1)) => {
            vec![(0, ObservedValue::Exactly(Some(holder)))]
        }
        (WorkloadCommand::ReleaseLock(holder), _, Integer(0)) => {
            vec![(0, ObservedValue::NotWrittenByRequest(holder))]
        }
        _ => return None,
    })
}

fn parse_observed_value(reply: &RedisReply) -> Option<ObservedValue> {
    match reply {
        RedisReply::Nil => Some(ObservedValue::Exactly(None)),
        _ => parse_number(reply).map(|id| ObservedValue::Exactly(Some(id))),
    }
}

fn parse_number(reply: &RedisReply) -> Option<usize> {
    let RedisReply::Text(text) = reply else { return None };
    text.parse().ok()
}
