//! The requests that wait for one of this node's writes to reach the region's other replicas.
//!
//! A write usually needs several acknowledgments, and each acknowledgment covers only some of the waiting
//! writes. Checking the writes here is much cheaper than waking every request to let it check for itself.

use std::time::Duration;

use sojourn_model::session::Partition;
use tokio::sync::oneshot;

use crate::core::ReplicationCore;

/// A write that may not be acknowledged to its client yet.
pub(super) struct AwaitedWrite {
    pub(super) partition: Partition,
    pub(super) seq: u64,
    pub(super) written_at: Duration,
    /// The monotonic time at which the request stops waiting on its own.
    pub(super) deadline: Duration,
}

#[derive(Default)]
pub(super) struct AckWaiters(Vec<(AwaitedWrite, oneshot::Sender<()>)>);

impl AckWaiters {
    /// Returns a future that completes once the write need not wait until its `deadline` anymore.
    pub(super) fn register(&mut self, write: AwaitedWrite) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.0.push((write, sender));
        receiver
    }

    /// Wakes the requests whose wait has ended or was shortened, and forgets those that were canceled. This is
    /// only a filter: a woken request checks its write again.
    pub(super) fn wake_unblocked(&mut self, core: &ReplicationCore, now: Duration) {
        // Dropping a sender wakes its receiver.
        self.0.retain(|(write, sender)| {
            let status = core.write_ack_status(write.partition, write.seq, write.written_at, now);
            now < write.deadline && write.deadline <= status.replication_wait_deadline && !sender.is_closed()
        });
    }
}
