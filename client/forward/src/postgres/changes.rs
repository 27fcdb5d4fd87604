//! Reduces a batch to its net effect, so that the number of statements does not depend on its size.

use std::collections::{BTreeMap, BTreeSet};

use sojourn_client::{Session, WatchEntry, WatchKind};

/// The latest state of one generation of a session.
pub(super) struct State<'a> {
    pub(super) entry: &'a WatchEntry,
    pub(super) session: &'a Session,
    pub(super) login_at_ms: Option<u64>,
    pub(super) sequence: i64,
}

pub(super) struct Ending<'a> {
    pub(super) entry: &'a WatchEntry,
    pub(super) at_ms: u64,
    /// `None` for an expiry.
    pub(super) reason: Option<&'a str>,
}

pub(super) struct Gap {
    pub(super) partition: i64,
    pub(super) changes: bool,
    pub(super) expiries: bool,
}

#[derive(Default)]
struct KeyChanges<'a> {
    states_by_generation: BTreeMap<Option<[u8; 12]>, State<'a>>,
    endings: Vec<Ending<'a>>,
}

/// What a batch changes. The states must be stored before the endings, and both before a scan is finished.
#[derive(Default)]
pub(super) struct Changes<'a> {
    by_key: BTreeMap<[u8; 16], KeyChanges<'a>>,
    /// The time of the latest erasure, by principal hash.
    pub(super) erasures: BTreeMap<&'a [u8], u64>,
    /// The sequence number of the latest start, by partition.
    pub(super) started_scans: BTreeMap<i64, i64>,
    pub(super) finished_scans: BTreeSet<i64>,
    pub(super) gaps: Vec<Gap>,
    /// The number of the last entry. A scan has missed the rows whose number is below that of its start.
    pub(super) sequence: i64,
}

impl<'a> Changes<'a> {
    /// Numbers the entries from `sequence + 1`. Events without a time get `now_ms`.
    pub(super) fn new(entries: &'a [WatchEntry], sequence: i64, now_ms: u64) -> Self {
        let mut changes = Self { sequence, ..Self::default() };
        for entry in entries {
            changes.sequence += 1;
            changes.add(entry, entry.event.at_ms.unwrap_or(now_ms));
        }
        changes
    }

    fn add(&mut self, entry: &'a WatchEntry, at_ms: u64) {
        let partition = i64::from(entry.event.partition);
        match &entry.event.kind {
            WatchKind::State { session, login_at_ms } => {
                let state = State { entry, session, login_at_ms: *login_at_ms, sequence: self.sequence };
                let key = self.by_key.entry(entry.event.key).or_default();
                // A state overrides the earlier endings that cover it, as when a late touch follows an expiry.
                key.endings.retain(|ending| ending.entry.generation < entry.generation);
                key.states_by_generation.insert(entry.generation, state);
            }
            WatchKind::Revoked { reason, .. } => {
                self.add_ending(Ending { entry, at_ms, reason: Some(reason) })
            }
            WatchKind::Expired { .. } => self.add_ending(Ending { entry, at_ms, reason: None }),
            WatchKind::Erased { principal_hash } => {
                let latest_ms = self.erasures.entry(principal_hash).or_default();
                *latest_ms = at_ms.max(*latest_ms);
            }
            WatchKind::ScanStarted => {
                self.started_scans.insert(partition, self.sequence);
                // The new scan will end whatever the previous one did not find.
                self.finished_scans.remove(&partition);
            }
            WatchKind::ScanFinished => {
                self.finished_scans.insert(partition);
            }
            &WatchKind::Missed { changes, expiries } => self.gaps.push(Gap { partition, changes, expiries }),
            // State mode reports the effect of every other event as a state or an ending.
            _ => {}
        }
    }

    fn add_ending(&mut self, ending: Ending<'a>) {
        self.by_key.entry(ending.entry.event.key).or_default().endings.push(ending);
    }

    pub(super) fn states(&self) -> Vec<&State<'a>> {
        self.by_key.values().flat_map(|key| key.states_by_generation.values()).collect()
    }

    pub(super) fn endings(&self) -> Vec<&Ending<'a>> {
        self.by_key.values().flat_map(|key| &key.endings).collect()
    }

    /// Returns the last state of each Redis key. It implies that the key's other generations have ended.
    pub(super) fn current_generations(&self) -> Vec<&State<'a>> {
        self.by_key
            .values()
            .filter_map(|key| key.states_by_generation.values().max_by_key(|state| state.sequence))
            .filter(|state| state.entry.generation.is_some())
            .collect()
    }
}
