//! Bounds how stale this node's copy of each peer's data may be.
//!
//! Before each heartbeat, a node reports its highest entries in the shared partitions ([`Message::Seen`]), if
//! they have changed since its last report on the link. The heartbeat then echoes one of the receiver's
//! heartbeats. Links are ordered, so the receiver now knows of every entry that the sender had when the
//! echoed heartbeat was sent. That send time is on the receiver's own monotonic clock. Once the receiver has
//! all of those entries, it is *fresh as of* that time with respect to the sender. Until then, its previous
//! freshness time applies.
//!
//! A node reports entries from all origins, because it may have the only copy of a write whose origin has
//! failed or lost it. A partition counts only after the peer has reported it on the open link. A peer that
//! does not yet know that the partition is shared reports nothing about it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crdts::CvRDT;
use sojourn_model::session::{Partition, ReplicaId, VersionVector};

use super::{Context, Core, Held, Message};
use crate::vectors::PartitionVectors;

/// The maximum number of reports per peer and partition that wait for their entries to arrive. Further
/// reports are merged into the newest one, which can overestimate staleness but never underestimate it.
const AWAITED_MAX: usize = 4;

/// Tracks a peer's reports, to compute the last time at which this node had all of the peer's entries.
#[derive(Debug, Default)]
pub(super) struct Reported {
    /// The latest time for which the peer has reported all of its entries, on the open link or the previous
    /// one.
    until: Option<Duration>,
    partitions: BTreeMap<Partition, ReportedPartition>,
    /// The entries reported since the last heartbeat. The next heartbeat assigns them a time.
    undated: PartitionVectors,
}

#[derive(Debug, Default)]
struct ReportedPartition {
    on_this_link: bool,
    /// The last time at which this node had all of the peer's entries. Applies only while the partition is
    /// not fresh as of [`PeerFreshness::reported_through`].
    as_of: Option<Duration>,
    /// The reports whose entries had not all arrived at the last check, oldest first.
    awaited: VecDeque<Awaited>,
}

#[derive(Debug)]
struct Awaited {
    as_of: Duration,
    vector: VersionVector,
}

impl Reported {
    /// Discards pending reports when a new link opens, because the peer may have lost the entries that it
    /// reported. The freshness reached so far is kept.
    pub(super) fn begin_link(&mut self, held: &dyn Held) {
        self.undated.clear();
        let until = self.until;
        for (partition, told) in &mut self.partitions {
            told.as_of = told.as_of(until, *partition, held);
            told.awaited.clear();
            told.on_this_link = false;
        }
    }

    /// Records the latest entries that the peer has reported. They count once the next heartbeat assigns them
    /// a time.
    pub(super) fn hear(&mut self, vectors: PartitionVectors) {
        for (partition, vector) in vectors {
            self.undated.entry(partition).or_default().merge(vector);
        }
    }

    /// Records that the peer has now reported every entry that it had at `moment`.
    pub(super) fn date(&mut self, moment: Duration, held: &dyn Held) {
        for (partition, vector) in std::mem::take(&mut self.undated) {
            let told = self.partitions.entry(partition).or_default();
            told.wait_for(self.until, Awaited { as_of: moment, vector });
        }
        self.until = self.until.max(Some(moment));
        for (partition, told) in &mut self.partitions {
            if !told.awaited.is_empty() {
                told.look(*partition, held);
            }
        }
    }

    /// Returns the last time at which this node provably had all of the peer's entries in the partition.
    fn as_of(&self, partition: Partition, held: &dyn Held) -> Option<Duration> {
        self.partitions.get(&partition)?.as_of(self.until, partition, held)
    }
}

impl ReportedPartition {
    fn as_of(&self, until: Option<Duration>, partition: Partition, held: &dyn Held) -> Option<Duration> {
        let reached =
            self.awaited.iter().take_while(|awaited| held.lacking(partition, &awaited.vector) == 0).count();
        if self.on_this_link
            && (reached == self.awaited.len() || sojourn_model::injected_bug!(FreshBeforeItCame))
        {
            return until;
        }
        let last = reached.checked_sub(1).and_then(|last| self.awaited.get(last));
        last.map(|awaited| awaited.as_of).max(self.as_of)
    }

    fn wait_for(&mut self, until: Option<Duration>, next: Awaited) {
        // The partition was up to date until this report. Save that time, because it applies until the new
        // entries arrive.
        // With no report outstanding, the peer has nothing that this node lacks, so every heartbeat extends
        // the freshness.
        if self.on_this_link && self.awaited.is_empty() {
            self.as_of = until;
        }
        self.on_this_link = true;
        let is_full = self.awaited.len() >= AWAITED_MAX;
        match self.awaited.back_mut().filter(|_| is_full) {
            Some(last) => {
                last.as_of = next.as_of;
                last.vector.merge(next.vector);
            }
            None => self.awaited.push_back(next),
        }
    }

    fn look(&mut self, partition: Partition, held: &dyn Held) {
        while let Some(next) = self.awaited.front().filter(|next| held.lacking(partition, &next.vector) == 0)
        {
            self.as_of = Some(next.as_of);
            self.awaited.pop_front();
        }
    }
}

impl Core {
    /// Returns, for each region, the last monotonic time at which this node provably had all entries of the
    /// region's replicas of the partition. The value is `None` if that time is unknown for any of the
    /// region's replicas.
    #[must_use]
    pub fn fresh_as_of(
        &self,
        partition: Partition,
        now: Duration,
        held: &dyn Held,
    ) -> BTreeMap<String, Option<Duration>> {
        let me = self.topology.me().replica;
        let of = |replica: &ReplicaId| {
            if *replica == me {
                return Some(now);
            }
            self.peers.get(replica)?.reported.as_of(partition, held)
        };
        let regions = self.topology.replicas(partition).into_iter().flatten();
        let known = regions.filter(|(_, replicas)| !replicas.is_empty());
        // `None` sorts before `Some`, so a single unknown replica makes its whole region unknown.
        known.map(|(name, ids)| (name.clone(), ids.iter().map(of).min().flatten())).collect()
    }

    /// Sends a heartbeat, preceded by a report of this node's new entries. `latest_cache` caches the engine's
    /// vectors across peers.
    pub(super) fn send_beat(
        &mut self,
        to: ReplicaId,
        seen: &mut PartitionVectors,
        context: &mut Context<'_>,
    ) {
        let Some(peer) = self.peers.get_mut(&to) else { return };
        let Some(link) = &mut peer.link else { return };
        let beat = link.beat(context.time(), context.held);
        // The receiver can assign a time to a report only if the heartbeat has an echo.
        if beat.echo_us > 0 {
            // Keep reporting partitions that are no longer shared. The peer may still have the old layout,
            // and would take silence to mean that nothing has changed.
            let once_shared = link.vectors_sent.keys().filter(|partition| !peer.shared.contains(*partition));
            let told = peer.shared.iter().chain(once_shared).copied().collect::<Vec<_>>();
            let news = news(&told, &mut link.vectors_sent, seen, context.held);
            if !news.is_empty() {
                context.send(to, Message::Seen(news));
            }
        }
        context.send(to, Message::Heartbeat(beat));
    }
}

/// Returns the latest entries that are not yet in `reported`, and adds them to it. A partition that was never
/// reported is included even if it is empty.
fn news(
    partitions: &[Partition],
    told: &mut PartitionVectors,
    seen: &mut PartitionVectors,
    held: &dyn Held,
) -> PartitionVectors {
    let mut news = PartitionVectors::new();
    for partition in partitions {
        let seen = seen.entry(*partition).or_insert_with(|| held.seen(*partition));
        let before = told.get(partition);
        if before == Some(seen) {
            continue;
        }
        let is_new = |(origin, seq): &(&_, &u64)| before.is_none_or(|before| before.get(origin) < **seq);
        let dots = seen.dots.iter().filter(is_new).map(|(origin, seq)| (*origin, *seq)).collect();
        news.insert(*partition, VersionVector { dots });
        told.insert(*partition, seen.clone());
    }
    news
}

#[cfg(test)]
mod tests;
