//! One node's progress on all erasures. Its size does not depend on their number.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::{attribute_writes, binary_value};
use crate::command::Changes;
use crate::session::{Dot, Origin, Session};

const PROGRESS_ATTRIBUTE: &str = "erasure_progress";

/// A watermark names this many of the latest origins, and covers those that are much older by their time.
const ORIGINS_KEPT: usize = 64;
const ORIGIN_AGE_MARGIN_MS: u64 = 24 * 3_600_000;

const PENDING_PURGES_MAX: usize = 32;

/// Identifies the write that stored an erasure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasureId {
    origin: Origin,
    seq: u64,
    /// The time of the write, in milliseconds since the Unix epoch.
    pub written_ms: u64,
}

impl ErasureId {
    /// Identifies the erasure that the write `dot` stored.
    #[must_use]
    pub fn new(Dot { origin, seq }: Dot, written_ms: u64) -> Self {
        Self { origin, seq, written_ms }
    }

    /// Returns the ID of the write.
    #[must_use]
    pub fn dot(self) -> Dot {
        Dot { origin: self.origin, seq: self.seq }
    }
}

/// A set of erasures, stored as the latest one of each origin, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watermark(Vec<ErasureId>);

impl Watermark {
    /// Returns the erasures that all of `watermarks` cover.
    pub fn intersection<'a>(watermarks: &(impl Iterator<Item = &'a Self> + Clone)) -> Self {
        let mut common = Self::default();
        for id in watermarks.clone().flat_map(|watermark| &watermark.0) {
            if !common.covers(*id) && watermarks.clone().all(|watermark| watermark.covers(*id)) {
                common.add(*id);
            }
        }
        common
    }

    /// Returns whether the set contains the erasure `id`.
    #[must_use]
    pub fn covers(&self, id: ErasureId) -> bool {
        id.written_ms < self.horizon_ms()
            || self.0.iter().any(|it| it.origin == id.origin && it.seq >= id.seq)
    }

    /// Returns whether the set contains all erasures of `other`.
    #[must_use]
    pub fn covers_all(&self, other: &Self) -> bool {
        other.0.iter().all(|id| self.covers(*id))
    }

    /// Adds an erasure, and all earlier ones of its origin.
    pub fn add(&mut self, id: ErasureId) {
        if self.covers(id) {
            return;
        }
        self.0.retain(|it| it.origin != id.origin);
        self.0.push(id);
        self.0.sort_by_key(|it| (Reverse(it.written_ms), it.origin));
        let horizon_ms = self.horizon_ms();
        self.0.retain(|it| it.written_ms >= horizon_ms);
    }

    /// Adds all erasures of `other`.
    pub fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|id| self.add(*id));
    }

    fn horizon_ms(&self) -> u64 {
        self.0.get(ORIGINS_KEPT - 1).map_or(0, |id| id.written_ms.saturating_sub(ORIGIN_AGE_MARGIN_MS))
    }
}

/// The erasures for which a node has finished each step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeProgress {
    /// The node knows that these erasures exist.
    pub noticed: Watermark,
    /// The node has these erasures, and has finished the requests that began without them.
    pub enforced: Watermark,
    /// The node has swept its records, after receiving all writes that any node made without these erasures.
    pub erased: Watermark,
    /// The node's files no longer contain the data.
    pub purged: Watermark,
    /// Erasures with the last time at which this node may have logged their data, oldest first.
    pending_purges: Vec<(u64, Watermark)>,
}

impl NodeProgress {
    /// Reads the progress from its record. Unreadable progress counts as none, which makes its node start over.
    #[must_use]
    pub fn from_record(record: &Session) -> Self {
        let latest =
            attribute_writes(record, PROGRESS_ATTRIBUTE).iter().max_by_key(|write| write.timestamp());
        latest.and_then(|write| serde_json::from_slice(&write.value.as_ref()?.bytes).ok()).unwrap_or_default()
    }

    /// Returns the changes that store the progress.
    #[must_use]
    pub fn to_changes(&self) -> Changes {
        // Serializing numbers and lists cannot fail.
        let value = binary_value(serde_json::to_vec(self).unwrap_or_default());
        Changes { set_attributes: vec![(PROGRESS_ATTRIBUTE.into(), value)], ..Changes::default() }
    }

    /// Returns the erasures whose purge is pending or finished.
    #[must_use]
    pub fn scheduled_purges(&self) -> Watermark {
        let mut scheduled = self.purged.clone();
        self.pending_purges.iter().for_each(|(_, erasures)| scheduled.merge(erasures));
        scheduled
    }

    /// Records that no data of `erasures` is written after `now_ms`.
    pub fn schedule_purge(&mut self, erasures: &Watermark, now_ms: u64) {
        let scheduled = self.scheduled_purges();
        let pending = &mut self.pending_purges;
        pending.push((
            now_ms,
            Watermark(erasures.0.iter().copied().filter(|id| !scheduled.covers(*id)).collect()),
        ));
        // Combine the neighbors whose receipts this delays the least. The oldest stays, so that it is never postponed.
        let delay_ms = |index: &usize| pending[index + 1].0.saturating_sub(pending[index - 1].0);
        if pending.len() > PENDING_PURGES_MAX
            && let Some(index) = (1..pending.len() - 1).min_by_key(delay_ms)
        {
            let (_, postponed) = pending.remove(index);
            pending[index].1.merge(&postponed);
        }
    }

    /// Records that what was removed before `purged_until_ms` is gone from the node's files.
    pub fn finish_purges(&mut self, purged_until_ms: u64) {
        let count = self.pending_purges.iter().take_while(|(at_ms, _)| *at_ms < purged_until_ms).count();
        self.pending_purges.drain(..count).for_each(|(_, erasures)| self.purged.merge(&erasures));
    }
}
