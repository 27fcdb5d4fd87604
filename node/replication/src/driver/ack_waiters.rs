//! The requests that wait for this node's writes to reach the in-sync set.
//!
//! Links deliver writes in about the order in which requests start to wait. Only the oldest request is
//! therefore checked, so an acknowledgment costs no more than the writes that it completes. Ticks enforce the
//! deadlines, so a request needs no timer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use sojourn_model::session::{Partition, ReplicaId};
use sojourn_storage::engine::LogEntry;
use tokio::sync::oneshot;

use super::ReplicationDriverState;
use super::outgoing::AckUrgency;
use crate::core::{FailoverStatus, ReplicationCore};

/// The result of waiting for writes to reach the in-sync set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegionAck {
    /// Every later read in the region sees the writes, and another node has each of them.
    Replicated,
    /// Every later read in the region sees the writes, but only this node has some of them.
    OnlyLocal,
    /// Another node may have taken over without the writes.
    FailedOver,
    /// The region neither applied the writes nor evicted the replicas that lack them.
    TimedOut,
}

/// Which members must have the writes.
#[derive(Clone, Copy)]
pub(super) enum AckCondition {
    /// All of them, without a failover since this status, under which the first write was made.
    AllWithoutFailover(FailoverStatus),
    All,
    /// One besides this node, if there is one.
    One,
}

/// Writes that may not be acknowledged to their client yet.
pub(super) struct AwaitedWrites {
    writes: Vec<(Partition, u64)>,
    condition: AckCondition,
    started_at: Duration,
    deadline: Duration,
    /// The write that was still unacknowledged at the last check.
    blocking_write: Option<(Partition, u64)>,
}

impl AwaitedWrites {
    pub(super) fn new(
        writes: Vec<(Partition, u64)>,
        condition: AckCondition,
        started_at: Duration,
        timeout: Duration,
    ) -> Self {
        Self {
            writes,
            condition,
            started_at,
            deadline: started_at.saturating_add(timeout),
            blocking_write: None,
        }
    }

    /// Returns the result, if there is one. Every check covers all writes, because the set may have changed.
    fn check(&mut self, core: &ReplicationCore, now: Duration) -> Option<RegionAck> {
        let mut ack = RegionAck::Replicated;
        // Start with the newest write, which is usually confirmed last.
        self.blocking_write = self.writes.iter().rev().copied().find(|&(partition, seq)| {
            let status = core.write_ack_status(partition, seq, self.started_at, now);
            if !status.is_replicated {
                ack = RegionAck::OnlyLocal;
            }
            let has_enough_copies = matches!(self.condition, AckCondition::One) && status.is_replicated;
            now < status.replication_wait_deadline && !has_enough_copies
        });
        let has_failed_over = match self.condition {
            AckCondition::AllWithoutFailover(status) => {
                status.has_failed_over(now, core.in_sync().failover_status())
            }
            AckCondition::All | AckCondition::One => Some(false),
        };
        match has_failed_over {
            Some(true) => Some(RegionAck::FailedOver),
            Some(false) if self.blocking_write.is_none() => Some(ack),
            _ => (now >= self.deadline).then_some(RegionAck::TimedOut),
        }
    }
}

type Queue = VecDeque<(AwaitedWrites, oneshot::Sender<RegionAck>)>;

#[derive(Default)]
pub(super) struct AckWaiters {
    urgent: Queue,
    /// Forwarded batches, whose clients normally rely on receipts instead.
    unhurried: Queue,
    /// The last write of each partition that was pushed without asking for an immediate acknowledgment.
    last_unhurried_seqs: BTreeMap<Partition, u64>,
}

impl AckWaiters {
    /// Decides how to push `entries`, which include the writes of forwarded commands.
    pub(super) fn choose_urgency(&mut self, entries: &[Arc<LogEntry>], partition_count: u32) -> AckUrgency {
        if !self.urgent.is_empty() {
            return AckUrgency::Immediate;
        }
        self.last_unhurried_seqs
            .extend(entries.iter().map(|entry| (entry.key.partition(partition_count), entry.seq)));
        AckUrgency::Unhurried
    }

    pub(super) fn wake_unblocked(&mut self, core: &ReplicationCore, now: Duration) {
        for queue in [&mut self.urgent, &mut self.unhurried] {
            while let Some(ack) = queue.front_mut().and_then(|(writes, _)| writes.check(core, now))
                && let Some((_, sender)) = queue.pop_front()
            {
                // An error only means that the request was canceled.
                let _ = sender.send(ack);
            }
        }
    }

    /// Returns the write that the oldest request is waiting for, and how long it has waited.
    pub(super) fn oldest_write(&self, now: Duration) -> Option<(Partition, u64, Duration)> {
        let fronts = self.urgent.front().into_iter().chain(self.unhurried.front());
        let (oldest, _) = fronts.min_by_key(|(writes, _)| writes.started_at)?;
        let (partition, seq) = oldest.blocking_write?;
        Some((partition, seq, now.saturating_sub(oldest.started_at)))
    }
}

impl ReplicationDriverState {
    /// Checking and registering under one lock ensures that no acknowledgment is missed in between.
    pub(super) fn await_acks(
        &mut self,
        mut awaited: AwaitedWrites,
        is_urgent: bool,
        now: Duration,
    ) -> oneshot::Receiver<RegionAck> {
        let (sender, receiver) = oneshot::channel();
        if !is_urgent {
            self.ack_waiters.unhurried.push_back((awaited, sender));
        } else if let Some(ack) = awaited.check(&self.core, now) {
            // The receiver still exists.
            let _ = sender.send(ack);
        } else {
            let last_unhurried = &self.ack_waiters.last_unhurried_seqs;
            let unhurried =
                awaited.writes.iter().filter(|(partition, seq)| last_unhurried.get(partition) >= Some(seq));
            let replicas = unhurried.flat_map(|(partition, seq)| self.core.member_replicas(*partition, *seq));
            let holders: Vec<ReplicaId> =
                replicas.filter_map(|(id, is_awaited)| is_awaited.then_some(id)).collect();
            holders.into_iter().for_each(|id| self.request_held_ack(id));
            self.ack_waiters.urgent.push_back((awaited, sender));
        }
        receiver
    }
}
