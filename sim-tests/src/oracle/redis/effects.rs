//! Derives what a Redis request wrote and what its reply reveals, for each slot of its key.
//!
//! A slot is the unit of conflict: a string, a hash field, a set member or one key of a pair.

use super::Operation;
use crate::plan::redis::{Command, Family, SLOTS};
use crate::record::RedisReply;

/// The value of a slot, identified by the ID of the request that wrote it. `None` means that the slot is
/// absent.
pub(crate) type Value = Option<usize>;

/// The information that a reply reveals about a slot's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    Exactly(Value),
    Present,
    /// The slot is absent, or was written by a request other than the one with this ID.
    NotWrittenBy(usize),
}

impl Seen {
    pub(super) fn matches(self, value: Value) -> bool {
        match self {
            Self::Exactly(seen) => seen == value,
            Self::Present => value.is_some(),
            Self::NotWrittenBy(id) => value != Some(id),
        }
    }
}

fn slots(family: Family) -> std::ops::Range<u8> {
    match family {
        Family::Hash | Family::Set => 0..SLOTS,
        Family::Pair => 0..2,
        _ => 0..1,
    }
}

/// Returns the slot values that an operation wrote, or that it may have written if it failed.
pub(super) fn written(operation: &Operation) -> Vec<(u8, Value)> {
    let own = Some(operation.request.id);
    let all = |value| slots(operation.request.key.family).map(|slot| (slot, value)).collect();
    match (operation.request.command, &operation.reply) {
        (Command::Read | Command::Watch | Command::Increment, _)
        | (Command::SetIfAbsent(_) | Command::Commit(_), RedisReply::Nil)
        | (Command::Release(_) | Command::Remove(_), RedisReply::Integer(0)) => Vec::new(),
        (Command::Take | Command::Delete | Command::Release(_), _) => all(None),
        (Command::Put(slot), _) => vec![(slot, own)],
        (Command::Remove(slot), _) => vec![(slot, None)],
        _ => all(own),
    }
}

/// Returns the slot values that an acknowledged operation observed before it wrote. Returns `None` if Redis
/// never gives such a reply to the command.
pub(super) fn seen(operation: &Operation, others: &[&Operation]) -> Option<Vec<(u8, Seen)>> {
    use RedisReply::{Array, Integer, Nil, Text};
    const ABSENT: Seen = Seen::Exactly(None);
    let family = operation.request.key.family;
    Some(match (operation.request.command, family, &operation.reply) {
        (_, Family::Counter, _) | (Command::Set(_), _, Text(_)) | (Command::Commit(_), _, Nil) => Vec::new(),
        // A transaction commits only if the watched keys still have the values that were read.
        (Command::Commit(watch), _, Array(_)) => {
            seen(others.iter().find(|other| other.request.id == watch)?, others)?
        }
        (_, Family::Pair, Array(items)) if items.len() == 2 => {
            vec![(0, exactly(&items[0])?), (1, exactly(&items[1])?)]
        }
        (Command::Read, Family::Hash | Family::Set, Array(items)) => {
            let mut all: Vec<_> = slots(family).map(|slot| (slot, ABSENT)).collect();
            for entry in items.chunks(if family == Family::Hash { 2 } else { 1 }) {
                let value = entry.get(1).map_or(Some(Seen::Present), exactly)?;
                all.get_mut(number(&entry[0])?)?.1 = value;
            }
            all
        }
        (Command::Read | Command::Swap | Command::Take, _, reply) => vec![(0, exactly(reply)?)],
        (Command::SetIfAbsent(_), _, Text(_)) => vec![(0, ABSENT)],
        (Command::SetIfAbsent(_), _, Nil) => vec![(0, Seen::Present)],
        (Command::Delete, _, Integer(0)) => slots(family).map(|slot| (slot, ABSENT)).collect(),
        (Command::Delete, Family::Hash | Family::Set, Integer(1)) => Vec::new(),
        (Command::Delete, _, Integer(1)) => vec![(0, Seen::Present)],
        (Command::Put(slot), _, Integer(1)) | (Command::Remove(slot), _, Integer(0)) => vec![(slot, ABSENT)],
        (Command::Put(slot), _, Integer(0)) | (Command::Remove(slot), _, Integer(1)) => {
            vec![(slot, Seen::Present)]
        }
        (Command::Release(holder), _, Integer(1)) => vec![(0, Seen::Exactly(Some(holder)))],
        (Command::Release(holder), _, Integer(0)) => vec![(0, Seen::NotWrittenBy(holder))],
        _ => return None,
    })
}

fn exactly(reply: &RedisReply) -> Option<Seen> {
    match reply {
        RedisReply::Nil => Some(Seen::Exactly(None)),
        _ => number(reply).map(|id| Seen::Exactly(Some(id))),
    }
}

fn number(reply: &RedisReply) -> Option<usize> {
    let RedisReply::Text(text) = reply else { return None };
    text.parse().ok()
}
