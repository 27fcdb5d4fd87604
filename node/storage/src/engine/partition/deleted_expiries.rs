//! Remembers when a partition's deleted records had expired, so that the change feed reports a gap only if a consumer
//! may have missed one of those expiries. All times are in milliseconds since the Unix epoch.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use crate::engine::codec::{ByteReader, MalformedDataError, put_number};

/// Beyond this number of namespaces, the earliest time applies to all of them.
const NAMESPACES_MAX: usize = 16;

/// An upper bound on the expiry times of some records, by namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::engine) struct LatestExpiries {
    any_namespace_ms: u64,
    ms_by_namespace_hash: BTreeMap<u64, u64>,
}

impl LatestExpiries {
    /// `None` stands for all namespaces.
    pub(in crate::engine) fn get(&self, namespace: Option<&str>) -> u64 {
        let own_ms = match namespace {
            Some(namespace) => self.ms_by_namespace_hash.get(&xxh3_64(namespace.as_bytes())),
            None => self.ms_by_namespace_hash.values().max(),
        };
        own_ms.copied().unwrap_or(0).max(self.any_namespace_ms)
    }

    /// `None` stands for an unknown namespace.
    pub(in crate::engine) fn add(&mut self, namespace: Option<&str>, expired_at_ms: u64) {
        let latest_ms = match namespace {
            Some(namespace) => self.ms_by_namespace_hash.entry(xxh3_64(namespace.as_bytes())).or_default(),
            None => &mut self.any_namespace_ms,
        };
        *latest_ms = expired_at_ms.max(*latest_ms);
        if self.ms_by_namespace_hash.len() > NAMESPACES_MAX {
            let earliest_ms = self.ms_by_namespace_hash.values().copied().min().unwrap_or(0);
            self.any_namespace_ms = self.any_namespace_ms.max(earliest_ms);
            self.ms_by_namespace_hash.retain(|_, ms| *ms > self.any_namespace_ms);
        }
    }
}

/// The expiry times of a partition's unrevoked records that no longer exist.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::engine) struct DeletedExpiries {
    /// Covers all of those records. A checkpoint stores it atomically with their deletion.
    pub(in crate::engine) all: LatestExpiries,
    /// Covers those that have not been in the cache of ended sessions since startup.
    pub(in crate::engine) never_cached: LatestExpiries,
    /// Whether further records may have been deleted. Only a verified clock can bound their expiry times.
    pub(in crate::engine) has_unknown: bool,
}

impl DeletedExpiries {
    pub(in crate::engine) fn unknown() -> Self {
        Self { has_unknown: true, ..Self::default() }
    }

    pub(in crate::engine) fn add_uncached(&mut self, namespace: Option<&str>, expired_at_ms: u64) {
        self.all.add(namespace, expired_at_ms);
        self.never_cached.add(namespace, expired_at_ms);
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.has_unknown.into());
        put_number(out, self.all.any_namespace_ms);
        put_number(out, self.all.ms_by_namespace_hash.len() as u64);
        for (hash, ms) in &self.all.ms_by_namespace_hash {
            put_number(out, *hash);
            put_number(out, *ms);
        }
    }

    pub(super) fn decode(reader: &mut ByteReader) -> Result<Self, MalformedDataError> {
        let has_unknown = reader.read_byte()? != 0;
        let mut all = LatestExpiries { any_namespace_ms: reader.read_varint()?, ..LatestExpiries::default() };
        for _ in 0..reader.read_varint()? {
            all.ms_by_namespace_hash.insert(reader.read_varint()?, reader.read_varint()?);
        }
        Ok(Self { never_cached: all.clone(), all, has_unknown })
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn stored_bound_is_never_too_low(expiries in vec(("[a-z]", 0..1_000_u64), 0..100)) {
            let mut deleted = DeletedExpiries::default();
            expiries.iter().for_each(|(namespace, ms)| deleted.all.add(Some(namespace), *ms));
            let mut bytes = Vec::new();
            deleted.encode(&mut bytes);
            let loaded = DeletedExpiries::decode(&mut ByteReader::new(bytes.into())).unwrap().never_cached;
            prop_assert!(loaded.ms_by_namespace_hash.len() <= NAMESPACES_MAX);
            prop_assert!(expiries.iter().all(|(namespace, ms)| loaded.get(Some(namespace)) >= *ms));
            prop_assert_eq!(loaded.get(None), expiries.iter().map(|(_, ms)| *ms).max().unwrap_or(0));
        }

        #[test]
        fn fuzz_decoding_never_panics(noise in vec(any::<u8>(), 0..60)) {
            let _ = DeletedExpiries::decode(&mut ByteReader::new(noise.into()));
        }
    }
}
