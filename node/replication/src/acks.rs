//! Tracks which replicas have confirmed this node's writes, and waits for a quorum of confirmations.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_membership::{Membership, MembershipWatch};
use sojourn_model::session::{Dot, Origin, Partition, ReplicaId};
use tokio::sync::Notify;

use super::Consistency;
use super::core::PeerControlMessage;
use super::quorum::{QuorumRequirements, QuorumTally};

/// The maximum number of tracked writes that no request is waiting for. Their confirmations from replicas are
/// kept because a request may start waiting later, or wait again at a higher consistency level.
const TRACKED_WRITES_WITHOUT_WAITER_MAX: usize = 16_384;

/// The error for a write that too few replicas confirmed in time. The write is not rolled back, and continues
/// to replicate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too few replicas acknowledged in time; missing by region: {missing:?}, reached: {reached:?}")]
pub struct AckShortfall {
    /// The number of replicas that have confirmed the write, by region.
    pub reached: BTreeMap<String, usize>,
    /// The number of confirmations that are still missing, by region. Regions with enough confirmations are
    /// omitted.
    pub missing: BTreeMap<String, usize>,
}

/// Uniquely identifies a write. `Origin` is the ID and restart count of the node that accepted the write, and
/// the `u64` is the write's sequence number.
pub(super) type WriteId = (Partition, Origin, u64);

/// Tracks which replicas have confirmed syncing each of this node's writes to disk.
#[derive(Default)]
pub struct ConfirmationTracker {
    state: Mutex<ConfirmationTrackerState>,
}

#[derive(Default)]
struct ConfirmationTrackerState {
    confirmations_by_write: BTreeMap<WriteId, WriteConfirmations>,
    /// The writes that may be evicted from `confirmations_by_write` to bound its size, oldest first. A write
    /// is queued when no request is waiting for it, but a request may start waiting later.
    eviction_queue: VecDeque<WriteId>,
    /// The version of the newest layout (assignment of partitions to nodes) that each replica has reported
    /// knowing.
    layout_version_by_replica: BTreeMap<ReplicaId, u64>,
}

#[derive(Default)]
struct WriteConfirmations {
    confirmed_by: BTreeSet<ReplicaId>,
    confirmation_notifier: Arc<Notify>,
    waiter_count: usize,
}

impl ConfirmationTracker {
    /// Records what a peer reports in `message`: which of this node's writes it has synced to disk, or which
    /// version of the partition assignment it has. Ignores other messages, and reports about writes from
    /// before this node's last restart.
    pub fn record_peer_message(&self, me: Origin, from: ReplicaId, message: &PeerControlMessage) {
        match message {
            PeerControlMessage::Applied(applied) if applied.incarnation == me.incarnation => {
                self.record_confirmations(from, me, &applied.dots);
            }
            PeerControlMessage::LayoutVersion(version) => self.record_layout_version(from, *version),
            _ => {}
        }
    }

    /// Waits until enough replicas have synced a write of this node to satisfy the consistency `level`. This
    /// node counts as one of the replicas.
    ///
    /// # Errors
    /// Returns `AckShortfall` if too few replicas confirm the write within `timeout`.
    pub async fn wait_for_consistency_level(
        &self,
        partition: Partition,
        dot: Dot,
        level: Consistency,
        membership: MembershipWatch,
        timeout: Duration,
    ) -> Result<(), AckShortfall> {
        let me = dot.origin.replica;
        let quorums = |membership: &Membership| QuorumRequirements::new(level, me, membership, partition);
        self.wait_for_quorums(partition, dot, me, membership, quorums, timeout).await
    }

    /// Waits until `is_enough` accepts the replicas that have confirmed a write of this node. It is called again after each
    /// confirmation, and whenever `recheck` is notified.
    pub(crate) async fn wait_until(
        &self,
        partition: Partition,
        dot: Dot,
        recheck: &Notify,
        is_enough: impl Fn(&BTreeSet<ReplicaId>) -> bool,
    ) {
        let write = (partition, dot.origin, dot.seq);
        let waiter = ConfirmationWaitGuard::new(self, write, dot.origin.replica);
        loop {
            let confirmed = waiter.confirmation_notifier.notified();
            let rechecked = recheck.notified();
            let replicas =
                self.state.lock().confirmations_by_write.get(&write).map(|it| it.confirmed_by.clone());
            if is_enough(&replicas.unwrap_or_default()) {
                return;
            }
            tokio::select! {
                biased;
                () = confirmed => {}
                () = rechecked => {}
            }
        }
    }

    /// Records that replica `from` has synced some writes to disk. `origin` identifies the node that made the
    /// writes, and `dots` has each write's partition and sequence number.
    fn record_confirmations(&self, from: ReplicaId, origin: Origin, dots: &[(Partition, u64)]) {
        let mut inner = self.state.lock();
        for (partition, seq) in dots {
            inner.add_confirmation((*partition, origin, *seq), from);
        }
    }

    /// Records that replica `from` knows this `version` of the layout (assignment of partitions to nodes).
    fn record_layout_version(&self, from: ReplicaId, version: u64) {
        let mut inner = self.state.lock();
        let known = inner.layout_version_by_replica.entry(from).or_default();
        *known = version.max(*known);
    }

    /// Waits until a quorum of replicas has confirmed the write with ID `dot`. `quorums` computes the
    /// required quorums, and is called again whenever the membership changes.
    ///
    /// Only explicit confirmations count. A replica's version vector is not enough, because it also includes
    /// writes that are not yet synced to disk.
    async fn wait_for_quorums(
        &self,
        partition: Partition,
        dot: Dot,
        me: ReplicaId,
        mut membership: MembershipWatch,
        quorums: impl Fn(&Membership) -> Option<QuorumRequirements>,
        timeout: Duration,
    ) -> Result<(), AckShortfall> {
        let write = (partition, dot.origin, dot.seq);
        let waiter = ConfirmationWaitGuard::new(self, write, me);
        let tally = |membership: &Membership| {
            quorums(membership).map_or_else(QuorumTally::default, |quorums| {
                self.count_confirmations(Some(write), &quorums, |_| false)
            })
        };
        let mut last_tally = QuorumTally::default();
        let quorum_reached = async {
            loop {
                let changed = waiter.confirmation_notifier.notified();
                tokio::pin!(changed);
                // Register for the notification before counting, so that no confirmation is missed in
                // between.
                changed.as_mut().enable();
                let current = membership.borrow_and_update().clone();
                last_tally = tally(&current);
                if last_tally.replicas_still_needed_by_region.is_empty() {
                    return;
                }
                // A new layout can change the quorums, or make a confirmation count that did not count
                // before.
                tokio::select! {
                    () = changed => {}
                    Ok(()) = membership.changed() => {}
                }
            }
        };
        let outcome = tokio::time::timeout(timeout, quorum_reached).await;
        outcome.map_err(|_| AckShortfall {
            reached: last_tally.responded_count_by_region,
            missing: last_tally.replicas_still_needed_by_region,
        })
    }

    /// Counts the replicas that have `write`, toward `quorums`. A replica counts if it has confirmed the
    /// write, or if `is_known_to_hold` returns `true` for it.
    pub(super) fn count_confirmations(
        &self,
        write: Option<WriteId>,
        quorums: &QuorumRequirements,
        is_known_to_hold: impl Fn(ReplicaId) -> bool,
    ) -> QuorumTally {
        let inner = self.state.lock();
        let confirmed_replicas = write
            .and_then(|write| inner.confirmations_by_write.get(&write))
            .map(|confirmed| &confirmed.confirmed_by);
        let has_write = |replica: ReplicaId| {
            confirmed_replicas.is_some_and(|confirmed_replicas| confirmed_replicas.contains(&replica))
                || is_known_to_hold(replica)
        };
        quorums.count_responses(has_write, |replica| {
            inner.layout_version_by_replica.get(&replica).copied().unwrap_or_default()
        })
    }

    /// Returns whether `write` can still reach `quorums`, assuming that every replica for which `may_confirm`
    /// returns true will confirm it.
    pub(super) fn can_reach_quorums(
        &self,
        write: WriteId,
        quorums: &QuorumRequirements,
        may_confirm: impl Fn(ReplicaId) -> bool,
    ) -> bool {
        let inner = self.state.lock();
        let confirmed_replicas =
            inner.confirmations_by_write.get(&write).map(|confirmed| &confirmed.confirmed_by);
        let may_have = |replica| {
            confirmed_replicas.is_some_and(|confirmed_replicas| confirmed_replicas.contains(&replica))
                || may_confirm(replica)
        };
        // Ignore layout versions. A replica with a newer layout will count as soon as this node learns that
        // layout.
        quorums.count_responses(may_have, |_| 0).replicas_still_needed_by_region.is_empty()
    }
}

impl ConfirmationTrackerState {
    fn add_confirmation(&mut self, write: WriteId, from: ReplicaId) {
        let eviction_queue = &mut self.eviction_queue;
        let confirmed = self.confirmations_by_write.entry(write).or_insert_with(|| {
            eviction_queue.push_back(write);
            WriteConfirmations::default()
        });
        confirmed.confirmed_by.insert(from);
        confirmed.confirmation_notifier.notify_waiters();
        self.evict_oldest_writes_without_waiter();
    }

    fn evict_oldest_writes_without_waiter(&mut self) {
        while self.eviction_queue.len() > TRACKED_WRITES_WITHOUT_WAITER_MAX {
            let Some(oldest) = self.eviction_queue.pop_front() else { return };
            // A write that has a waiter only leaves the queue. Its last waiter queues it again when dropped.
            if self.confirmations_by_write.get(&oldest).is_some_and(|confirmed| confirmed.waiter_count == 0) {
                self.confirmations_by_write.remove(&oldest);
            }
        }
    }
}

/// A guard that keeps a write's confirmations from being evicted while a request waits for them.
struct ConfirmationWaitGuard<'a> {
    tracker: &'a ConfirmationTracker,
    write: WriteId,
    confirmation_notifier: Arc<Notify>,
}

impl<'a> ConfirmationWaitGuard<'a> {
    fn new(tracker: &'a ConfirmationTracker, write: WriteId, me: ReplicaId) -> Self {
        let mut inner = tracker.state.lock();
        let confirmed = inner.confirmations_by_write.entry(write).or_default();
        confirmed.waiter_count += 1;
        // The node that accepted the write counts as one of its replicas.
        confirmed.confirmed_by.insert(me);
        Self { tracker, write, confirmation_notifier: confirmed.confirmation_notifier.clone() }
    }
}

impl Drop for ConfirmationWaitGuard<'_> {
    fn drop(&mut self) {
        let mut inner = self.tracker.state.lock();
        if let Some(confirmed) = inner.confirmations_by_write.get_mut(&self.write) {
            confirmed.waiter_count -= 1;
            if confirmed.waiter_count == 0 {
                inner.eviction_queue.push_back(self.write);
                inner.evict_oldest_writes_without_waiter();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use sojourn_model::placement::{Layout, RegionReplicas};
    use tokio::sync::watch;

    use super::*;
    use crate::quorum::tests::membership_with_layout;

    const ORIGIN: Origin = Origin { replica: ReplicaId(1), incarnation: 1 };
    const WRITE_DOT: Dot = Dot { origin: ORIGIN, seq: 9 };

    fn two_region_membership() -> Membership {
        let ids = |ids: [u16; 3]| ids.into_iter().map(ReplicaId).collect();
        let replicas: RegionReplicas =
            BTreeMap::from([("eu".into(), ids([1, 2, 3])), ("us".into(), ids([4, 5, 6]))]);
        let layout = Layout { version: 3, partitions: vec![replicas], ..Layout::default() };
        membership_with_layout(layout)
    }

    async fn wait_for_level(acks: &ConfirmationTracker, level: Consistency) -> Result<(), AckShortfall> {
        let (_sender, watch) = watch::channel(Arc::new(two_region_membership()));
        wait_with_membership(acks, level, watch).await
    }

    async fn wait_with_membership(
        acks: &ConfirmationTracker,
        level: Consistency,
        watch: MembershipWatch,
    ) -> Result<(), AckShortfall> {
        let timeout = Duration::from_secs(1);
        let quorums =
            |membership: &Membership| QuorumRequirements::new(level, ReplicaId(1), membership, Partition(0));
        acks.wait_for_quorums(Partition(0), WRITE_DOT, ReplicaId(1), watch, quorums, timeout).await
    }

    #[tokio::test(start_paused = true)]
    async fn confirmation_under_newer_layout_counts_once_layout_is_known() {
        let acks = ConfirmationTracker::default();
        acks.record_layout_version(ReplicaId(2), 4);
        acks.record_confirmations(ReplicaId(2), ORIGIN, &[(Partition(0), 9)]);
        let (sender, watch) = watch::channel(Arc::new(two_region_membership()));
        assert!(wait_with_membership(&acks, Consistency::LocalQuorum, watch.clone()).await.is_err());
        let learn = async {
            tokio::task::yield_now().await;
            let mut newer = two_region_membership();
            newer.layout = Arc::new(Layout { version: 4, ..(*newer.layout).clone() });
            sender.send_replace(Arc::new(newer));
        };
        let (outcome, ()) = tokio::join!(wait_with_membership(&acks, Consistency::LocalQuorum, watch), learn);
        assert_eq!(outcome, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn each_consistency_level_requires_its_replica_count() {
        let acks = ConfirmationTracker::default();
        assert_eq!(wait_for_level(&acks, Consistency::LocalOne).await, Ok(()));
        let missing = |error: AckShortfall| error.missing.into_iter().collect::<Vec<_>>();
        let region_count = |region: &str, count| (region.to_owned(), count);
        assert_eq!(
            missing(wait_for_level(&acks, Consistency::LocalQuorum).await.unwrap_err()),
            [region_count("eu", 1)]
        );
        let all = wait_for_level(&acks, Consistency::All).await.unwrap_err();
        assert_eq!(all.reached, BTreeMap::from([region_count("eu", 1), region_count("us", 0)]));
        assert_eq!(missing(all), [region_count("eu", 2), region_count("us", 3)]);
    }

    #[tokio::test(start_paused = true)]
    async fn confirmations_count_before_and_during_wait() {
        let acks = ConfirmationTracker::default();
        let confirm = |from, seq| acks.record_confirmations(ReplicaId(from), ORIGIN, &[(Partition(0), seq)]);
        confirm(2, 9);
        confirm(4, 9);
        confirm(5, 8);
        let later = async {
            tokio::task::yield_now().await;
            confirm(6, 9);
        };
        let (outcome, ()) = tokio::join!(wait_for_level(&acks, Consistency::EachQuorum), later);
        assert_eq!(outcome, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn confirmations_are_kept_for_second_wait() {
        let acks = ConfirmationTracker::default();
        acks.record_confirmations(ReplicaId(2), ORIGIN, &[(Partition(0), 9)]);
        assert_eq!(wait_for_level(&acks, Consistency::LocalQuorum).await, Ok(()));
        assert_eq!(wait_for_level(&acks, Consistency::All).await.unwrap_err().reached["eu"], 2);
    }

    #[test]
    fn unawaited_confirmations_are_bounded() {
        let acks = ConfirmationTracker::default();
        for seq in 0..2 * TRACKED_WRITES_WITHOUT_WAITER_MAX as u64 {
            acks.record_confirmations(ReplicaId(2), ORIGIN, &[(Partition(0), seq)]);
        }
        let inner = acks.state.lock();
        assert_eq!(
            (inner.confirmations_by_write.len(), inner.eviction_queue.len()),
            (TRACKED_WRITES_WITHOUT_WAITER_MAX, TRACKED_WRITES_WITHOUT_WAITER_MAX)
        );
    }
}
