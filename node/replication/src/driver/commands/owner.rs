//! Runs forwarded commands, and arranges their acknowledgment.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use futures::FutureExt;
use futures::future::BoxFuture;
use sojourn_model::session::{Partition, ReplicaId};
use sojourn_proto::replication::v1 as pb;
use sojourn_proto::replication::v1::frame::Kind;

use super::{ExecutedCommands, ReceivedCommands, RedisCommandHandler};
use crate::driver::ack_waiters::{AckCondition, AwaitedWrites, RegionAck};
use crate::driver::outgoing::PeerSendQueueItem;
use crate::driver::{Replication, ReplicationContext, ReplicationDriverState};

/// A batch that has run, and whose replies must follow its log entries.
pub(in crate::driver) struct ExecutedBatch {
    forwarder: ReplicaId,
    batch_id: u64,
    executed: Option<ExecutedCommands>,
}

impl ExecutedBatch {
    pub(in crate::driver) fn can_use_receipts(&self) -> bool {
        self.executed.as_ref().is_some_and(|executed| !executed.needs_disk_sync)
    }
}

impl Replication {
    /// Unstable. Sets the handler for forwarded commands. Replication keeps only a weak reference to it.
    #[doc(hidden)]
    pub fn set_redis_command_handler(&self, handler: &Arc<impl RedisCommandHandler>) {
        let handler: Arc<dyn RedisCommandHandler> = handler.clone();
        self.context.commands.handler.get_or_init(|| Arc::downgrade(&handler));
    }
}

impl ReplicationContext {
    pub(in crate::driver) fn run_received_commands(&self) -> Vec<ExecutedBatch> {
        let mut received = std::mem::take(&mut *self.commands.received.lock());
        // The forwarder has given up on the commands of a closed link.
        received
            .retain(|commands| self.state.lock().core.link_id(commands.forwarder) == Some(commands.link_id));
        let run = |ReceivedCommands { forwarder, batch, .. }| {
            let handler = self.commands.handler.get().and_then(Weak::upgrade);
            let executed = handler.and_then(|handler| handler.run_commands(batch.commands));
            ExecutedBatch { forwarder, batch_id: batch.batch_id, executed }
        };
        received.into_iter().map(run).collect()
    }

    /// Sends the replies, and returns the future that sends the verdict. The batch's entries must have been pushed.
    pub(in crate::driver) fn send_replies(&self, batch: ExecutedBatch) -> Option<BoxFuture<'_, ()>> {
        let ExecutedBatch { forwarder, batch_id, executed } = batch;
        let mut state = self.state.lock();
        let Some(executed) = executed else {
            let refusal = pb::RedisReplies { batch_id, ..Default::default() };
            state.enqueue_on_link(forwarder, PeerSendQueueItem::Frame(Kind::RedisReplies(refusal)));
            return None;
        };
        let now = self.env.clock.monotonic();
        let in_sync = state.core.in_sync();
        let is_still_owner =
            executed.failover_status.has_failed_over(now, in_sync.failover_status()) == Some(false);
        let witnesses = match is_still_owner && !executed.needs_disk_sync {
            true => state.find_witnesses(&executed.writes).unwrap_or_default(),
            false => BTreeMap::new(),
        };
        let has_witnesses = !witnesses.is_empty();
        let response = pb::RedisReplies {
            batch_id,
            replies: executed.replies,
            witnesses: witnesses.keys().map(|id| id.0.into()).collect(),
            in_sync_hash: in_sync.set_and_placement_hash(),
        };
        state.enqueue_on_link(forwarder, PeerSendQueueItem::Frame(Kind::RedisReplies(response)));
        for (witness, dots) in witnesses {
            let request = pb::ReceiptRequest { batch_id, forwarder: forwarder.0.into(), dots };
            state.enqueue_on_link(witness, PeerSendQueueItem::Frame(Kind::ReceiptRequest(request)));
        }
        let awaited = AwaitedWrites::new(
            executed.writes,
            AckCondition::AllWithoutFailover(executed.failover_status),
            now,
            executed.timeout,
        );
        let ack = state.await_acks(awaited, !has_witnesses, now);
        let send_verdict = async move {
            let is_acknowledged = (executed.acknowledge)(ack.await.unwrap_or(RegionAck::TimedOut)).await;
            let verdict = PeerSendQueueItem::Frame(Kind::Verdict(pb::Verdict { batch_id, is_acknowledged }));
            match has_witnesses && is_acknowledged {
                true => self.state.lock().enqueue_with_next_message(forwarder, verdict),
                false => self.state.lock().enqueue_on_link(forwarder, verdict),
            }
        };
        Some(send_verdict.boxed())
    }
}

impl ReplicationDriverState {
    /// Returns the members that have not acknowledged some of `writes`, each with those writes as flattened pairs.
    /// Returns `None` if receipts cannot replace their acknowledgments.
    fn find_witnesses(&self, writes: &[(Partition, u64)]) -> Option<BTreeMap<ReplicaId, Vec<u64>>> {
        let mut witnesses = BTreeMap::<ReplicaId, Vec<u64>>::new();
        for &(partition, seq) in writes {
            let mut replicas = self.core.member_replicas(partition, seq).peekable();
            // A write without another replica must reach the operating system first.
            replicas.peek()?;
            for (id, _) in replicas.filter(|(_, is_awaited)| *is_awaited) {
                witnesses.entry(id).or_default().extend([partition.0.into(), seq]);
            }
        }
        let can_witness = |id: &ReplicaId| self.links.contains_key(id) && self.core.has_sent_all_entries(*id);
        witnesses.keys().all(can_witness).then_some(witnesses)
    }
}
