//! Keys whose first life goes on in memory, as that of most keys does. They are read and changed in their records, without
//! making a message of their session. Where a method gives none, nothing has changed.

use bytes::Bytes;

use super::Keyspace;
use super::key::first_id;
use super::recent::Seen;
use super::string::HeldString;
use super::write::Ttl;
use crate::coordinator::{Burst, Target};

/// A [`Burst`] of commands about the keys of one database.
pub(in crate::redis) struct KeyBurst<'k> {
    keyspace: &'k Keyspace,
    database: u32,
    calls: Burst<'k>,
}

/// A key, and where its first life is.
#[derive(Clone, Copy)]
pub(in crate::redis) struct LocatedKey<'n> {
    name: &'n [u8],
    target: Target,
}

impl Keyspace {
    /// None if no command can be answered without a wait.
    pub(in crate::redis) fn burst(&self, database: u32) -> Option<KeyBurst<'_>> {
        Some(KeyBurst { keyspace: self, database, calls: self.calls.burst(self.namespace(database))? })
    }
}

impl KeyBurst<'_> {
    pub(in crate::redis) fn now_ms(&self) -> u64 {
        self.calls.now_ms
    }

    /// Finds where a key is, and has the CPU begin to load what tells more.
    pub(in crate::redis) fn locate<'n>(&self, name: &'n [u8]) -> LocatedKey<'n> {
        let target = self.keyspace.calls.locate(self.keyspace.namespace(self.database), &first_id(name));
        self.calls.prefetch_partition(target);
        LocatedKey { name, target }
    }

    /// Has the CPU load the records of keys, of which some will be written.
    pub(in crate::redis) fn prefetch<'n>(&self, keys: impl Iterator<Item = (LocatedKey<'n>, bool)> + Clone) {
        self.keyspace.recent.prefetch(keys.clone().map(|(key, _)| key.target.key.0));
        self.calls.prefetch(keys.map(|(key, is_written)| (key.target, is_written)));
    }

    /// Shows a string, for a request that may write it later.
    pub(in crate::redis) fn get(
        &mut self,
        LocatedKey { name, target }: LocatedKey<'_>,
        show: impl FnOnce(&[u8]),
    ) -> Option<()> {
        let rule = self.keyspace.rules.of(name);
        let seen = self.calls.read(target, |view| {
            let value = HeldString::of(view)?.value();
            show(&value);
            Some(rule.is_session().then(|| Seen::of_string(0, value, rule)))
        })?;
        if let Some(seen) = seen {
            self.keyspace.recent.remember(target.key.0, seen, self.calls.began);
        }
        Some(())
    }

    /// Puts a string in the place of another one.
    pub(in crate::redis) fn replace(
        &mut self,
        LocatedKey { name, target }: LocatedKey<'_>,
        value: &[u8],
        ttl: Ttl,
    ) -> Option<()> {
        let rule = self.keyspace.rules.of(name);
        self.keyspace.recent.take_if(target.key.0, self.calls.began, |seen| {
            self.calls.set(target, ttl.idle_timeout_ms(), |view, principal| {
                HeldString::of(view)?.overwritten(value, rule, seen, principal)
            })
        })?;
        if let Ttl::Ms(timeout_ms) = ttl {
            self.will_expire(name, timeout_ms);
        }
        Some(())
    }

    /// Has a key end after so many milliseconds.
    pub(in crate::redis) fn expire(
        &mut self,
        LocatedKey { name, target }: LocatedKey<'_>,
        timeout_ms: u64,
    ) -> Option<()> {
        self.calls.touch(target, timeout_ms)?;
        self.keyspace.recent.take_if(target.key.0, self.calls.began, |_| Some(()));
        self.will_expire(name, timeout_ms);
        Some(())
    }

    fn will_expire(&self, name: &[u8], timeout_ms: u64) {
        if self.keyspace.events.are_heard() {
            let key = self.keyspace.key(self.database, &Bytes::copy_from_slice(name));
            self.keyspace.events.will_expire(&key, self.now_ms().saturating_add(timeout_ms));
        }
    }
}
