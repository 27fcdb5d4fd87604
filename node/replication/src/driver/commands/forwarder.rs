//! Sends commands and receipts, and passes each command's outcome to its caller.

use std::time::Duration;

use sojourn_model::session::{Dot, Origin, Partition, ReplicaId};
use sojourn_proto::replication::v1 as pb;
use sojourn_proto::replication::v1::frame::Kind;

use super::pending::{Finished, PendingCommands};
use super::{CommandAccess, CommandCallback, CommandOutcome, ReceivedCommands};
use crate::driver::outgoing::PeerSendQueueItem;
use crate::driver::wire::CommandFrame;
use crate::driver::{Replication, ReplicationContext};
use crate::region::PartitionOwnershipView;

impl Replication {
    /// Unstable. Returns whether `owner` can take a forwarded command. The ownership view may be locked.
    #[doc(hidden)]
    pub fn can_forward_command(&self, owner: ReplicaId, now: Duration) -> bool {
        self.context.commands.pending.lock().accepts_commands(owner, now)
    }

    /// Unstable. Queues a command for `owner`. The ownership view may be locked, and then still is if the command
    /// is declined immediately. `deadline` is on the monotonic clock.
    #[doc(hidden)]
    pub fn forward_command(
        &self,
        owner: ReplicaId,
        command: pb::RedisCommand,
        access: CommandAccess,
        deadline: Duration,
        callback: CommandCallback,
    ) {
        let queued = self.context.commands.pending.lock().push(owner, command, access, deadline, callback);
        match queued {
            Ok(()) => self.context.partition_ownership.replicate_now_notifier.notify_one(),
            Err(callback) => callback(CommandOutcome::Declined),
        }
    }
}

impl ReplicationContext {
    pub(in crate::driver) fn send_queued_commands(&self) {
        let unsent = self.commands.pending.lock().take_unsent();
        for (owner, link_id, batch) in unsent {
            let mut state = self.state.lock();
            // If that link has closed, the callers already have their outcome.
            if state.core.link_id(owner) == Some(link_id) {
                state.enqueue_on_link(owner, PeerSendQueueItem::Frame(Kind::RedisCommands(batch)));
            }
        }
    }

    pub(in crate::driver) fn handle_command_frame(&self, from: ReplicaId, link_id: u64, frame: CommandFrame) {
        match frame {
            CommandFrame::Commands(batch) => {
                self.commands.received.lock().push(ReceivedCommands { forwarder: from, link_id, batch });
                self.partition_ownership.replicate_now_notifier.notify_one();
            }
            CommandFrame::Replies(response) => self.update_pending(|pending, view, now| {
                let batch_id = response.batch_id;
                let mut finished = pending.record_replies(from, response, now);
                finished.extend(pending.finish_if_witnessed(batch_id, view.serving_hash(now)));
                finished
            }),
            CommandFrame::Receipt(receipt) => self.record_receipt(from, receipt.batch_id),
            CommandFrame::Verdict(verdict) => {
                self.update_pending(|pending, _, _| {
                    pending.finish(verdict.batch_id, verdict.is_acknowledged)
                });
            }
        }
    }

    pub(in crate::driver) fn send_receipt_if_applied(&self, owner: Origin, request: &pb::ReceiptRequest) {
        let is_applied = |pair: &[u64]| match *pair {
            [partition, seq] => u16::try_from(partition).is_ok_and(|partition| {
                self.local_replica
                    .count_missing_entries(Partition(partition), &Dot { origin: owner, seq }.into())
                    == 0
            }),
            _ => false,
        };
        let batch_id = request.batch_id;
        let forwarder =
            u16::try_from(request.forwarder).ok().filter(|_| request.dots.chunks(2).all(is_applied));
        match forwarder.map(ReplicaId) {
            Some(me) if me == self.local_origin.replica => self.record_receipt(me, batch_id),
            Some(forwarder) => {
                let receipt = PeerSendQueueItem::Frame(Kind::Receipt(pb::Receipt { batch_id }));
                self.state.lock().enqueue_on_link(forwarder, receipt);
            }
            None => {}
        }
    }

    fn record_receipt(&self, from: ReplicaId, batch_id: u64) {
        self.update_pending(|pending, view, now| {
            pending.record_receipt(from, batch_id);
            pending.finish_if_witnessed(batch_id, view.serving_hash(now))
        });
    }

    pub(in crate::driver) fn start_forwarding_commands(&self, owner: ReplicaId, link_id: u64) {
        self.update_pending(|pending, _, _| pending.open_link(owner, link_id));
    }

    /// `has_left` means that the owner has announced its shutdown, which it does after its last response.
    pub(in crate::driver) fn stop_forwarding_commands(&self, owner: ReplicaId, link_id: u64, has_left: bool) {
        self.update_pending(|pending, _, _| pending.close_link(owner, link_id, has_left));
    }

    pub(in crate::driver) fn expire_forwarded_commands(&self) {
        self.update_pending(|pending, view, now| pending.expire(|owner| view.is_in_sync(owner), now));
    }

    fn update_pending(
        &self,
        update: impl FnOnce(
            &mut PendingCommands<CommandCallback>,
            &PartitionOwnershipView,
            Duration,
        ) -> Finished<CommandCallback>,
    ) {
        let finished = {
            let view = self.partition_ownership.owners_and_leases.read();
            let mut pending = self.commands.pending.lock();
            // Read the clock last, so that the leases are checked after the receipts have arrived.
            update(&mut pending, &view, self.env.clock.monotonic())
        };
        finished.into_iter().for_each(|(callback, outcome)| callback(outcome));
    }
}
