//! The requests that wait for this node's writes to reach the in-sync set.
//!
//! Links deliver writes in about the order in which requests start to wait. Only the oldest request is
//! therefore checked, so an acknowledgment costs no more than the writes that it completes. Ticks enforce the
//! deadlines, so a request needs no timer.

use std::collections::VecDeque;
use std::time::Duration;

use sojourn_model::session::Partition;
use tokio::sync::oneshot;

use crate::core::{FailoverStatus, ReplicationCore};

/// Unstable. The result of waiting for writes to reach the in-sync set.
#[doc(hidden)]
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

/// Writes that may not be acknowledged to their client yet.
pub(super) struct AwaitedWrites {
    writes: Vec<(Partition, u64)>,
    /// The status under which the first write was made.
    failover_status: FailoverStatus,
    started_at: Duration,
    deadline: Duration,
    /// The write that was still unacknowledged at the last check.
    blocking_write: Option<(Partition, u64)>,
}

impl AwaitedWrites {
    pub(super) fn new(
        writes: Vec<(Partition, u64)>,
        failover_status: FailoverStatus,
        started_at: Duration,
        timeout: Duration,
    ) -> Self {
        Self {
            writes,
            failover_status,
            started_at,
            deadline: started_at.saturating_add(timeout),
            blocking_write: None,
        }
    }

    /// Returns the result, if there is one. Every check covers all writes, because the set may have changed.
    pub(super) fn check(&mut self, core: &ReplicationCore, now: Duration) -> Option<RegionAck> {
        let mut ack = RegionAck::Replicated;
        // Start with the newest write, which is usually confirmed last.
        self.blocking_write = self.writes.iter().rev().copied().find(|&(partition, seq)| {
            let status = core.write_ack_status(partition, seq, self.started_at, now);
            if !status.is_replicated {
                ack = RegionAck::OnlyLocal;
            }
            now < status.replication_wait_deadline
        });
        match self.failover_status.has_failed_over(now, core.in_sync().failover_status()) {
            Some(true) => Some(RegionAck::FailedOver),
            Some(false) if self.blocking_write.is_none() => Some(ack),
            _ => (now >= self.deadline).then_some(RegionAck::TimedOut),
        }
    }
}

#[derive(Default)]
pub(super) struct AckWaiters(VecDeque<(AwaitedWrites, oneshot::Sender<RegionAck>)>);

impl AckWaiters {
    pub(super) fn register(&mut self, writes: AwaitedWrites) -> oneshot::Receiver<RegionAck> {
        let (sender, receiver) = oneshot::channel();
        self.0.push_back((writes, sender));
        receiver
    }

    pub(super) fn wake_unblocked(&mut self, core: &ReplicationCore, now: Duration) {
        while let Some(ack) = self.0.front_mut().and_then(|(writes, _)| writes.check(core, now))
            && let Some((_, sender)) = self.0.pop_front()
        {
            // An error only means that the request was canceled.
            let _ = sender.send(ack);
        }
    }

    /// Returns the write that the oldest request is waiting for, and how long it has waited.
    pub(super) fn oldest_write(&self, now: Duration) -> Option<(Partition, u64, Duration)> {
        let (oldest, _) = self.0.front()?;
        let (partition, seq) = oldest.blocking_write?;
        Some((partition, seq, now.saturating_sub(oldest.started_at)))
    }
}
