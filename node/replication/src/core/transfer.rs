//! Schedules incoming record transfers, for when a peer's log no longer has the entries that this node lacks.
//!
//! A transfer is the last resort, because both nodes must scan the partition to find the records that differ.

use sojourn_model::session::{Dot, Partition, ReplicaId};

use super::{Context, Core, Effect};

impl Core {
    /// Queues transfers from a peer whose log cannot supply this node's missing entries in `partitions`.
    pub(super) fn log_truncated(
        &mut self,
        from: ReplicaId,
        partitions: Vec<Partition>,
        context: &mut Context<'_>,
    ) {
        let me = self.topology.me().replica;
        for partition in partitions {
            if self.topology.holds(me, partition) && !self.transfers.contains_key(&partition) {
                self.transfers_waiting.entry(partition).or_insert(from);
            }
        }
        self.start_transfers(context);
    }

    /// Handles the end of a transfer, and starts the next queued one.
    ///
    /// The transferred writes will not arrive as log entries, so they are confirmed to their origins here. A
    /// later exchange of version vectors delivers the writes made during the transfer, or triggers a retry if
    /// the transfer failed.
    pub(super) fn transfer_ended(
        &mut self,
        partition: Partition,
        brought: Option<Vec<(Partition, Dot)>>,
        context: &mut Context<'_>,
    ) {
        let complete = brought.is_some();
        self.repaired(partition, context.held);
        if !sojourn_model::injected_bug!(TransferIsNotConfirmed) {
            self.confirm_to_origins(brought.unwrap_or_default(), context);
        }
        if let Some(from) = self.transfers.remove(&partition) {
            self.sync_transferred(partition, from, complete);
            if complete {
                self.compare_vectors(from, true, context);
            }
        }
        self.start_transfers(context);
    }

    pub(super) fn start_transfers(&mut self, context: &mut Context<'_>) {
        while self.transfers.len() < self.config.transfers_max {
            let Some((partition, from)) = self.transfers_waiting.pop_first() else { return };
            if self.is_connected(from) {
                self.transfers.insert(partition, from);
                self.sync_transfer_started(partition, from);
                context.effects.push(Effect::StartTransfer { from, partition });
            } else {
                self.repair_given_up(partition);
            }
        }
    }
}
