//! Schedules incoming record transfers, for when a peer's log no longer has the entries that this node lacks.
//!
//! A transfer is the last resort, because both nodes must scan the partition to find the records that differ.

use sojourn_model::session::{Dot, Partition, ReplicaId};

use super::{Effect, EventContext, ReplicationCore};

impl ReplicationCore {
    /// Schedules a transfer of all records in `partitions` from the peer `from` to this node. This is needed
    /// when the peer's log no longer has the entries that this node is missing.
    pub(super) fn queue_transfers(
        &mut self,
        from: ReplicaId,
        partitions: Vec<Partition>,
        context: &mut EventContext<'_>,
    ) {
        let me = self.topology.local_origin().replica;
        for partition in partitions {
            if self.topology.is_replica_of(me, partition)
                && !self.source_peer_by_incoming_partition.contains_key(&partition)
            {
                self.queued_transfer_sources.entry(partition).or_insert(from);
            }
        }
        self.start_queued_transfers(context);
    }

    /// Finishes copying a partition from a peer, and starts the next queued transfer.
    ///
    /// Each copied write is acknowledged here to the node that made it, because it will not arrive as a log
    /// entry.
    ///
    /// Anti-entropy later fetches any writes made during the transfer, and retries a transfer that failed.
    pub(super) fn on_transfer_ended(
        &mut self,
        partition: Partition,
        transferred_writes: Option<Vec<(Partition, Dot)>>,
        context: &mut EventContext<'_>,
    ) {
        let complete = transferred_writes.is_some();
        self.record_repair_result(partition, context);
        if !sojourn_model::injected_bug!(TransferIsNotConfirmed) {
            self.send_write_confirmations(transferred_writes.unwrap_or_default(), context);
        }
        if let Some(from) = self.source_peer_by_incoming_partition.remove(&partition) {
            self.mark_partition_transfer_ended(partition, from, complete);
            if complete {
                self.start_version_vector_exchange(from, true, context);
            }
        }
        self.start_queued_transfers(context);
        self.start_next_repair(context);
    }

    pub(super) fn start_queued_transfers(&mut self, context: &mut EventContext<'_>) {
        while self.source_peer_by_incoming_partition.len() < self.config.transfers_max {
            let Some((partition, from)) = self.queued_transfer_sources.pop_first() else { return };
            if self.is_connected(from) {
                self.source_peer_by_incoming_partition.insert(partition, from);
                self.mark_partition_transfer_started(partition, from);
                context.effects.push(Effect::StartTransfer { from, partition });
            } else {
                self.cancel_repair(partition);
            }
        }
    }
}
