//! Erasures: global logouts after which every node removes the principal's data.
//!
//! An erasure is stored in the principal's logout record. Instead of the name, that record then has a hash for the
//! change feed, and the keys of the session lists, which could otherwise be derived only from the name.
//!
//! This module is pure: it uses no clock, randomness or I/O.

pub mod progress;
pub mod redaction;
pub mod settlement;
#[cfg(test)]
mod tests;

use ring::digest::{Context, SHA256};

use super::Principal;
use super::erasure_marker::LOGOUT_ID_SUFFIX;
use super::principal::PRINCIPAL_NAME_ATTRIBUTE;
use crate::command::{Changes, SetMemberChanges};
use crate::session::epoch::GLOBAL_LOGOUTS_SET_NAME;
use crate::session::{Dot, Key, RegisterWrite, Session, Value, ValueKind};

use self::progress::ErasureId;

pub use super::erasure_marker::ERASURE_REASON;

/// Stores the principal's hash. After a restore, the time of the original erasure follows it.
const ERASURE_ATTRIBUTE: &str = "erased";
/// Stores the keys of the principal's session lists.
const LISTS_ATTRIBUTE: &str = "lists";

/// The erasure of one principal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Erasure {
    /// The result of [`hash_principal`].
    pub principal_hash: [u8; 32],
    /// When the erasure was accepted, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

impl Erasure {
    /// Returns the erasure that the write `dot` made, if it made one.
    #[must_use]
    pub fn written_by(fragment: &Session, dot: Dot) -> Option<Self> {
        Self::read_all(fragment).find(|(id, _)| id.dot() == dot).map(|(_, erasure)| erasure)
    }

    /// Returns the latest erasure in a record of the global partition.
    #[must_use]
    pub fn from_record(record: &Session) -> Option<Self> {
        Self::read_all(record).map(|(_, erasure)| erasure).max_by_key(|erasure| erasure.at_ms)
    }

    /// Returns the erasures in a record of the global partition. There are several only if they were concurrent.
    pub fn read_all(record: &Session) -> impl Iterator<Item = (ErasureId, Self)> {
        attribute_writes(record, ERASURE_ATTRIBUTE).iter().filter_map(|write| {
            let written_ms = write.timestamp().wall_ms();
            let (principal_hash, rest) = write.value.as_ref()?.bytes.split_first_chunk()?;
            let at_ms = rest.try_into().map_or(written_ms, u64::from_be_bytes);
            Some((ErasureId::new(write.dot, written_ms), Self { principal_hash: *principal_hash, at_ms }))
        })
    }

    /// Returns whether `record` has the erasure `id`, or one that has replaced it.
    #[must_use]
    pub fn is_stored_in(record: &Session, id: ErasureId) -> bool {
        let Dot { origin, seq } = id.dot();
        attribute_writes(record, ERASURE_ATTRIBUTE).iter().any(|write| write.clock().get(&origin) >= seq)
    }

    /// Returns the changes that erase a principal. `logout_id` must be random.
    #[must_use]
    pub fn changes(
        principal_hash: [u8; 32],
        logout_id: [u8; 16],
        earlier: &Principal,
        lists: &[Key],
    ) -> Changes {
        let mut changes = changes_to_replace_name(lists);
        changes.set_attributes.push((ERASURE_ATTRIBUTE.into(), binary_value(principal_hash.to_vec())));
        changes.change_sets = earlier.remove_logouts(|_| true).change_sets;
        changes.change_sets.push(SetMemberChanges {
            name: GLOBAL_LOGOUTS_SET_NAME.into(),
            add: vec![[&logout_id[..], LOGOUT_ID_SUFFIX].concat().into()],
            remove: Vec::new(),
        });
        changes
    }

    /// Returns the changes that make this cluster sweep for an imported erasure. They end no further session.
    #[must_use]
    pub fn changes_to_repeat_sweep(&self) -> Changes {
        let value = binary_value([&self.principal_hash[..], &self.at_ms.to_be_bytes()].concat());
        Changes { set_attributes: vec![(ERASURE_ATTRIBUTE.into(), value)], ..Changes::default() }
    }
}

/// Returns the SHA-256 hash of the namespace, a zero byte and the principal.
#[must_use]
pub fn hash_principal(namespace: &str, principal: &str) -> [u8; 32] {
    let mut context = Context::new(&SHA256);
    for part in [namespace, "\0", principal] {
        context.update(part.as_bytes());
    }
    let mut hash = [0; 32];
    hash.copy_from_slice(context.finish().as_ref());
    hash
}

/// Returns the changes that replace the name in a logout record with the keys of the principal's session lists.
#[must_use]
pub fn changes_to_replace_name(lists: &[Key]) -> Changes {
    Changes {
        set_attributes: vec![(LISTS_ATTRIBUTE.into(), encode_list_keys(lists))],
        remove_attributes: vec![PRINCIPAL_NAME_ATTRIBUTE.into()],
        ..Changes::default()
    }
}

/// Returns the keys of the session lists that an erased principal's logout record refers to.
#[must_use]
pub fn read_list_keys(record: &Session) -> Vec<Key> {
    let values = attribute_writes(record, LISTS_ATTRIBUTE).iter().filter_map(|write| write.value.as_ref());
    values
        .flat_map(|value| value.bytes.chunks(size_of::<Key>()))
        .filter_map(|key| key.try_into().ok().map(Key))
        .collect()
}

/// Returns the time of the last logout in a record. Each one writes either the name or its replacement.
#[must_use]
pub fn last_logout_ms(record: &Session) -> Option<u64> {
    let writes = [PRINCIPAL_NAME_ATTRIBUTE, LISTS_ATTRIBUTE].map(|name| attribute_writes(record, name));
    writes.into_iter().flatten().map(|write| write.timestamp().wall_ms()).max()
}

fn attribute_writes<'a>(record: &'a Session, name: &str) -> &'a [RegisterWrite<Value>] {
    record.body().and_then(|body| body.attributes.get(name)).map_or(&[], |register| register.writes())
}

fn encode_list_keys(lists: &[Key]) -> Value {
    binary_value(lists.iter().flat_map(|key| key.0).collect())
}

fn binary_value(bytes: Vec<u8>) -> Value {
    Value { kind: ValueKind::Data, bytes: bytes.into() }
}
