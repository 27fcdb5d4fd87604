//! Passes events to the replication core, and executes the effects that it returns.

use std::sync::Arc;

use sojourn_model::session::{Partition, ReplicaId};
use sojourn_storage::engine::LogRange;

use super::outgoing::{AckUrgency, PeerSendQueueItem};
use super::{ReplicationContext, ReplicationDriverState};
use crate::core::{CoreInput, Effect, Event, LocalLinkCloseReason, PeerControlMessage};
use crate::replica::Replica;

/// An action that the replication core has requested and that cannot run under the state lock. Those that need I/O
/// run in their own tasks.
enum AsyncEffect {
    ReadLog { peer: ReplicaId, link_id: u64, ranges: Vec<LogRange>, bytes_max: usize },
    ReceivePartition { from: ReplicaId, partition: Partition },
    ReportPartitionsSynced { layout_version: u64, partitions: Vec<Partition> },
    CompareRecords { partitions: Vec<Partition> },
    ResetConnection { peer: ReplicaId },
}

impl ReplicationContext {
    pub(crate) fn handle_event(self: &Arc<Self>, event: Event) {
        self.handle_input(CoreInput::Event(event));
    }

    pub(super) fn handle_input(self: &Arc<Self>, input: CoreInput) {
        self.handle_input_with_urgency(input, AckUrgency::Immediate);
    }

    /// Passes `input` to the replication core, and executes the actions that the core requests. Actions that
    /// need I/O run in their own tasks, so this method does not wait for them.
    ///
    /// `urgency` applies to the entries that `input` reports as committed or applied.
    pub(super) fn handle_input_with_urgency(self: &Arc<Self>, input: CoreInput, mut urgency: AckUrgency) {
        use Event::{Committed, Connected, Disconnected, EntriesApplied, Topology};
        let mut async_effects = Vec::new();
        // Classify the input before the core consumes it. Frequent events skip the updates that they cannot
        // affect.
        let is_new_topology = matches!(input, CoreInput::Event(Topology(_)));
        let may_confirm = !matches!(input, CoreInput::Event(Committed(_) | EntriesApplied { .. }));
        let may_change_connectivity = matches!(
            input,
            CoreInput::Event(Connected { .. } | Disconnected { .. } | Topology(_)) | CoreInput::Tick(_)
        );
        let linked_peer =
            if let CoreInput::Event(Connected { peer, .. }) = input { Some(peer.replica) } else { None };
        let mut in_sync_inputs = Vec::new();
        {
            let mut state = self.state.lock();
            // Read the clock under the lock, so that no write is acknowledged under a lease that expired earlier.
            let now = self.env.clock.now();
            let ReplicationDriverState { core, rng, ack_waiters, .. } = &mut *state;
            if let (CoreInput::Event(Committed(entries)), AckUrgency::Unhurried) = (&input, urgency) {
                urgency = ack_waiters.choose_urgency(entries, core.topology().partition_count());
            }
            let scheduled_wake_at = core.next_tick_at();
            let output = core.handle_input(input, now, &*self.local_replica, rng);
            if core.next_tick_at() < scheduled_wake_at {
                self.partition_ownership.timer_reschedule_notifier.notify_one();
            }
            if output.has_in_sync_update {
                self.publish_view(&mut state, is_new_topology);
                self.publish_in_sync_status(&state.core);
            }
            let ReplicationDriverState { core, ack_waiters, .. } = &mut *state;
            if may_confirm || output.has_in_sync_update {
                ack_waiters.wake_unblocked(core, now.monotonic);
            }
            if may_change_connectivity {
                let connectivity = core.region_connectivity(now.monotonic);
                self.region_connectivity_sender.send_if_modified(|last| {
                    let has_changed = *last != connectivity;
                    *last = connectivity;
                    has_changed
                });
                state.advance_peer_wait(now.monotonic);
            }
            // Execute the effects under the lock, so that each link sends messages in the order in which the
            // core produced them.
            for (to, message) in output.region_messages {
                state.send_region_message(to, message);
            }
            for effect in output.effects {
                async_effects.extend(state.execute_effect(effect, urgency, &*self.local_replica));
            }
            if let Some(peer) = linked_peer {
                in_sync_inputs = self.report_link_to_commits(&mut state, peer);
            }
            if output.has_in_sync_update {
                in_sync_inputs.extend(self.follow_in_sync_set(&mut state));
            }
        }
        self.handle_in_sync_inputs(in_sync_inputs);
        self.peer_progress_notifier.notify_waiters();
        for work in async_effects {
            self.spawn_effect(work);
        }
    }

    fn spawn_effect(self: &Arc<Self>, effect: AsyncEffect) {
        let shared = self.clone();
        match effect {
            AsyncEffect::ReadLog { peer, link_id, ranges, bytes_max } => {
                self.spawn("replication.read_log", async move {
                    let page = shared.local_replica.read_log(&ranges, bytes_max).await;
                    shared.handle_event(Event::LogRead { peer, link: link_id, page });
                });
            }
            AsyncEffect::ReportPartitionsSynced { layout_version, partitions } => {
                self.spawn("replication.sync", shared.report_partitions_synced(layout_version, partitions));
            }
            AsyncEffect::CompareRecords { partitions } => {
                self.spawn("replication.compare_records", shared.compare_records_before_deletion(partitions));
            }
            AsyncEffect::ResetConnection { peer } => {
                if let Some(node) = self.find_member(peer) {
                    self.reset_connection(&node);
                }
            }
            AsyncEffect::ReceivePartition { from, partition } => {
                self.spawn("replication.transfer", async move {
                    let outcome = shared.receive_partition(from, partition).await;
                    if let Err(error) = &outcome {
                        sojourn_base::warn!(
                            peer = %from,
                            partition = partition.0,
                            %error,
                            "partition transfer failed"
                        );
                    }
                    shared.handle_event(Event::TransferEnded { partition, brought: outcome.ok() });
                });
            }
        }
    }
}

impl ReplicationDriverState {
    /// Executes `effect` immediately, or returns the part that cannot run under the state lock.
    fn execute_effect(
        &mut self,
        effect: Effect,
        urgency: AckUrgency,
        replica: &dyn Replica,
    ) -> Option<AsyncEffect> {
        match effect {
            Effect::SendEntries { to, entries, relay: peer_should_relay_to_its_region } => {
                let may_hold_ack = urgency == AckUrgency::Unhurried && self.core.in_sync().is_member(to);
                self.current_link(to)?.may_hold_ack = may_hold_ack;
                let urgency = if may_hold_ack { urgency } else { AckUrgency::Immediate };
                self.enqueue_on_link(
                    to,
                    PeerSendQueueItem::Entries { entries, peer_should_relay_to_its_region, urgency },
                );
            }
            Effect::Send { to, message: ack @ PeerControlMessage::BatchAck { .. } }
                if urgency == AckUrgency::Unhurried =>
            {
                self.enqueue_with_next_message(to, PeerSendQueueItem::Message(ack));
            }
            Effect::Send { to, message } => self.enqueue_on_link(to, PeerSendQueueItem::Message(message)),
            Effect::Clock(verdict) => replica.set_clock(verdict),
            Effect::AllowServingRequestsUntil { serve_until } => {
                replica.allow_serving_requests_until(serve_until)
            }
            Effect::RetireOrigins(floors) => floors.into_iter().for_each(|(partition, partition_floors)| {
                replica.retire_origins(partition, partition_floors)
            }),
            Effect::CheckDiskRollback(remembered) => replica.check_for_disk_rollback(remembered),
            Effect::ThrottleWrites { until: serve_until } => replica.throttle_writes(serve_until),
            Effect::PassOver(gap) => replica.pass_over(gap),
            Effect::Release(partitions) => replica.release(partitions),
            Effect::CompareRecords(partitions) => return Some(AsyncEffect::CompareRecords { partitions }),
            Effect::Close { peer, reason } => {
                self.close_link(peer, reason);
                // The cached connection is probably dead too. If the peer dials the next link, nothing else would
                // replace it before a transfer or a forwarded request stalls on it.
                return (reason == LocalLinkCloseReason::Silent)
                    .then_some(AsyncEffect::ResetConnection { peer });
            }
            Effect::ReadLog { peer, link: link_id, missing_ranges, bytes_max } => {
                return Some(AsyncEffect::ReadLog { peer, link_id, ranges: missing_ranges, bytes_max });
            }
            Effect::StartTransfer { from, partition } => {
                return Some(AsyncEffect::ReceivePartition { from, partition });
            }
            Effect::Synced { layout_version, partitions } => {
                return Some(AsyncEffect::ReportPartitionsSynced { layout_version, partitions });
            }
        }
        None
    }

    fn close_link(&self, peer: ReplicaId, reason: LocalLinkCloseReason) {
        if let Some(link) = self.links.get(&peer) {
            sojourn_base::warn!(peer = %peer, ?reason, "closing a replication link");
            link.close_token.cancel();
        }
    }
}
