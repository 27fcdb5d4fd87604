//! Summarizes the *cold* records, which are only on disk, in about 15 bytes each.
//!
//! A lookup of a new key then skips the disk, and expiry reads only the records that are due. The summary is not
//! stored: after a restart, the first sweep takes a *census*.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use bytes::Bytes;
use sojourn_model::internal::vacancy::vacant_until_ms;
use sojourn_model::session::{DecodeLimits, Key, SessionView};

use super::PartitionState;
use crate::compact_map::CompactMap;
use crate::engine::namespace_usage::{NamespaceUsage, UsageByNamespace, add_usage, subtract_usage};

/// The most entries that one page of a scan examines while the partition is locked.
const ENTRIES_EXAMINED_PER_PAGE_MAX: usize = 4_096;

/// The records that a scan must return. It may return others too.
#[derive(Clone, Copy, Debug)]
pub(in crate::engine) enum ScanScope {
    AllRecords,
    /// The sessions that were not revoked, and whose expiry is in this period.
    Expiring {
        after_ms: u64,
        until_ms: u64,
    },
    /// The records that expire, or may be deleted, by this time.
    DueBy {
        until_ms: u64,
    },
}

/// What one page of a scan reads from the store.
pub(in crate::engine) enum DiskPagePlan {
    ConsecutiveRecords,
    /// Only the records in these inclusive ranges. The page ends at `end`, or with the partition.
    Ranges {
        ranges: Vec<[Key; 2]>,
        end: Option<Key>,
    },
}

type KeyPrefix = [u16; 3];

fn prefix_of(key: &Key) -> KeyPrefix {
    [0, 2, 4].map(|at| u16::from_be_bytes([key.0[at], key.0[at + 1]]))
}

fn keys_with_prefix(prefix: KeyPrefix) -> [Key; 2] {
    [0, u8::MAX].map(|filler| {
        let mut key = [filler; 16];
        key[..6].copy_from_slice(prefix.map(u16::to_be_bytes).as_flattened());
        Key(key)
    })
}

/// The records with one key prefix. There is nearly always only one.
#[derive(Clone, Copy, Debug, Default)]
struct Entry {
    /// A lower bound for when one is due, in seconds since the Unix epoch. An array needs no padding.
    due_s: [u8; 4],
    record_count: u16,
    may_be_live: bool,
}

impl Entry {
    fn is_due_by(self, until_ms: u64) -> bool {
        u64::from(u32::from_be_bytes(self.due_s)) * 1_000 <= until_ms
    }
}

#[derive(Debug, Default)]
pub(super) struct ColdRecords {
    entries: CompactMap<KeyPrefix, Entry>,
    /// The summary is exact up to this key, and omits all later ones.
    census_cursor: Option<Key>,
    live_usage: UsageByNamespace,
    tombstone_count: u64,
    /// No cold session that has lapsed expired after this time.
    latest_lapse_ms: u64,
}

const LAST_KEY: Key = Key([u8::MAX; 16]);

fn open_view(record: &Bytes) -> Option<SessionView<'_>> {
    SessionView::open(record, &DecodeLimits::default()).ok()
}

impl ColdRecords {
    pub(super) fn new(record_count: u64) -> Self {
        Self { census_cursor: (record_count == 0).then_some(LAST_KEY), ..Self::default() }
    }

    fn covers(&self, key: &Key) -> bool {
        Some(*key) <= self.census_cursor
    }

    pub(super) fn may_contain(&self, key: &Key) -> bool {
        !self.covers(key) || self.entries.get(prefix_of(key)).is_some()
    }

    pub(super) fn tombstone_count(&self) -> u64 {
        self.tombstone_count
    }

    pub(super) fn add(&mut self, key: &Key, record: &Bytes) {
        if !self.covers(key) {
            return;
        }
        let (due_ms, may_be_live) = match open_view(record) {
            None => (0, true),
            Some(view) if view.has_ended() => (self.add_tombstone(&view), false),
            Some(view) if !key.is_session() => {
                let vacant_until_ms = vacant_until_ms(*key, &view);
                self.tombstone_count += u64::from(vacant_until_ms.is_some());
                (vacant_until_ms.unwrap_or(u64::MAX).min(view.expires_at_ms()), key.is_global())
            }
            Some(view) => {
                add_usage(&mut self.live_usage, view.namespace(), NamespaceUsage::of_record(record));
                (view.expires_at_ms(), true)
            }
        };
        let due_s = u32::try_from(due_ms / 1_000).unwrap_or(u32::MAX).to_be_bytes();
        let prefix = prefix_of(key);
        if let Some(other) = self.entries.insert(prefix, Entry { due_s, record_count: 1, may_be_live }) {
            let merged = Entry {
                due_s: due_s.min(other.due_s),
                record_count: other.record_count.saturating_add(1),
                may_be_live: may_be_live || other.may_be_live,
            };
            self.entries.insert(prefix, merged);
        }
    }

    /// Returns when the tombstone may be deleted.
    fn add_tombstone(&mut self, view: &SessionView<'_>) -> u64 {
        self.tombstone_count += 1;
        if view.revocation().is_none() {
            self.latest_lapse_ms = self.latest_lapse_ms.max(view.expires_at_ms());
        } else if sojourn_model::injected_bug!(RevokedIsSweptAtOnce) {
            return 0;
        }
        view.without_content().retained_until_ms()
    }

    pub(super) fn remove(&mut self, key: &Key, record: &Bytes) {
        if !self.covers(key) {
            return;
        }
        match open_view(record) {
            None => {}
            Some(view) if view.has_ended() || vacant_until_ms(*key, &view).is_some() => {
                self.tombstone_count = self.tombstone_count.saturating_sub(1);
            }
            Some(_) if !key.is_session() => {}
            Some(view) => {
                subtract_usage(&mut self.live_usage, view.namespace(), NamespaceUsage::of_record(record))
            }
        }
        let prefix = prefix_of(key);
        if let Some(mut entry) = self.entries.remove(prefix).filter(|entry| entry.record_count > 1) {
            // A saturated count is unknown, so it never falls again.
            entry.record_count -= u16::from(entry.record_count < u16::MAX);
            self.entries.insert(prefix, entry);
        }
    }

    fn is_in_scope(&self, entry: Entry, scope: ScanScope) -> bool {
        match scope {
            ScanScope::AllRecords => true,
            ScanScope::DueBy { until_ms } => entry.is_due_by(until_ms),
            ScanScope::Expiring { after_ms, .. } if self.latest_lapse_ms > after_ms => true,
            ScanScope::Expiring { until_ms, .. } => entry.may_be_live && entry.is_due_by(until_ms),
        }
    }
}

impl PartitionState {
    /// Returns the usage of the cold sessions, or `None` until the census is complete.
    pub(in crate::engine) fn cold_usage(&self) -> Option<UsageByNamespace> {
        self.cold_records.covers(&LAST_KEY).then(|| self.cold_records.live_usage.clone())
    }

    /// Continues the census with all records in `(after, end]`, which must have been collected under the current lock.
    pub(in crate::engine) fn advance_census(
        &mut self,
        after: Option<Key>,
        records: &[(Key, Bytes)],
        end: Option<Key>,
    ) {
        let cursor = self.cold_records.census_cursor;
        if after > cursor {
            return;
        }
        self.cold_records.census_cursor = cursor.max(end.or(Some(LAST_KEY)));
        for (key, record) in records.iter().filter(|(key, _)| Some(*key) > cursor) {
            if !self.is_cached(key) {
                self.cold_records.add(key, record);
            }
            self.logout_and_policy_change_filter.iter().for_each(|it| it.add_record(key, record));
        }
        if end.is_none() {
            self.logout_and_policy_change_filter
                .iter()
                .for_each(|filter| filter.mark_startup_scan_complete());
        }
    }

    /// Plans a page of about `items_max` cold records after the key `after`.
    pub(in crate::engine) fn plan_disk_page(
        &self,
        scope: ScanScope,
        after: Option<Key>,
        items_max: usize,
    ) -> DiskPagePlan {
        let mut ranges = Vec::new();
        if !self.has_uncached_records() {
            return DiskPagePlan::Ranges { ranges, end: None };
        }
        let cold = &self.cold_records;
        let is_mostly_cold = self.cached_record_count < self.digest.records / 2;
        if !cold.covers(&LAST_KEY) || is_mostly_cold && matches!(scope, ScanScope::AllRecords) {
            return DiskPagePlan::ConsecutiveRecords;
        }
        // The cached records also end the page, so reading beyond them would be wasted.
        let mut end =
            self.cache_slots.iter_after(after).nth(items_max.saturating_sub(1)).map(|(key, _)| *key);
        let entries = cold.entries.ascending_from(after.as_ref().map(prefix_of).unwrap_or_default());
        for (examined, (prefix, entry)) in entries.enumerate() {
            let range @ [first, last] = keys_with_prefix(prefix);
            if end.is_some_and(|end| first > end) {
                break;
            }
            if Some(last) > after && cold.is_in_scope(entry, scope) {
                ranges.push(range);
            }
            if ranges.len() >= items_max.max(1) || examined >= ENTRIES_EXAMINED_PER_PAGE_MAX {
                end = Some(last);
                break;
            }
        }
        DiskPagePlan::Ranges { ranges, end }
    }
}
