//! Passes events to the replication core, and executes the effects that it returns.

use std::sync::Arc;

use sojourn_model::session::{Partition, ReplicaId};
use sojourn_storage::engine::LogRange;

use super::outgoing::OutgoingItem;
use super::{DriverState, Shared};
use crate::core::{CloseReason, Effect, Event, Message};
use crate::replica::Replica;

/// An action that the replication core has requested and that needs I/O, so it runs in its own task.
enum AsyncEffect {
    ReadLog { peer: ReplicaId, link: u64, ranges: Vec<LogRange>, bytes_max: usize },
    Transfer { from: ReplicaId, partition: Partition },
    ReportSynced { layout_version: u64, partitions: Vec<Partition> },
    CompareRecords { partitions: Vec<Partition> },
}

impl Shared {
    /// Passes `event` to the replication core, and executes the actions that the core requests. Actions that
    /// need I/O run in their own tasks, so this method does not wait for them.
    pub(crate) fn handle_event(self: &Arc<Self>, event: Event) {
        let now = self.env.clock.now();
        let mut async_effects = Vec::new();
        // Classify the event before the core consumes it. Frequent events skip the updates that they cannot
        // affect.
        let is_new_topology = matches!(event, Event::Topology(_));
        let may_confirm = !matches!(event, Event::Committed(_) | Event::EntriesApplied { .. });
        let may_change_leases =
            !matches!(event, Event::Committed(_) | Event::Received { message: Message::BatchAck { .. }, .. });
        {
            use Event::{Connected, Disconnected, Tick, Topology};
            let may_change_connectivity =
                matches!(event, Connected { .. } | Disconnected { .. } | Tick | Topology(_));
            let mut state = self.state.lock();
            let DriverState { core, rng, .. } = &mut *state;
            let scheduled_wake_at = core.wake_at();
            let effects = core.handle(event, now, &*self.replica, rng);
            if core.wake_at() < scheduled_wake_at {
                self.region.tick_rescheduled.notify_one();
            }
            if may_change_leases {
                self.region.publish(core.lease_state(), core.topology(), is_new_topology);
            }
            if may_change_connectivity {
                let connectivity = core.region_connectivity(now.monotonic);
                self.region_connectivity.send_if_modified(|last| {
                    let has_changed = *last != connectivity;
                    *last = connectivity;
                    has_changed
                });
            }
            // Execute the effects under the lock, so that each link sends messages in the order in which the
            // core produced them.
            for effect in effects {
                async_effects.extend(state.execute_effect(effect, &*self.replica));
            }
        }
        self.peer_state_changed.notify_waiters();
        if may_confirm {
            self.region.writes_acked.notify_waiters();
        }
        for work in async_effects {
            self.spawn_effect(work);
        }
    }

    fn spawn_effect(self: &Arc<Self>, effect: AsyncEffect) {
        let shared = self.clone();
        match effect {
            AsyncEffect::ReadLog { peer, link, ranges, bytes_max } => {
                self.spawn("replication.read_log", async move {
                    let page = shared.replica.read_log(&ranges, bytes_max).await;
                    shared.handle_event(Event::LogRead { peer, link, page });
                });
            }
            AsyncEffect::ReportSynced { layout_version, partitions } => {
                self.spawn("replication.sync", shared.report_synced(layout_version, partitions));
            }
            AsyncEffect::CompareRecords { partitions } => {
                self.spawn("replication.compare_records", shared.compare_records(partitions));
            }
            AsyncEffect::Transfer { from, partition } => {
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

impl DriverState {
    /// Executes `effect` immediately, or returns it if it must run in its own task.
    fn execute_effect(&mut self, effect: Effect, replica: &dyn Replica) -> Option<AsyncEffect> {
        match effect {
            Effect::SendEntries { to, entries, relay } => {
                self.send(to, OutgoingItem::Entries { entries, relay })
            }
            Effect::Send { to, message } => self.send(to, OutgoingItem::Message(message)),
            Effect::Clock(verdict) => replica.set_clock(verdict),
            Effect::SetServingDeadline { until } => replica.set_serving_deadline(until),
            Effect::RetireOrigins(floors) => floors.into_iter().for_each(|(partition, partition_floors)| {
                replica.retire_origins(partition, partition_floors)
            }),
            Effect::CheckDiskRollback(remembered) => replica.check_for_rollback(remembered),
            Effect::Throttle { until } => replica.throttle_writes(until),
            Effect::PassOver(gap) => replica.pass_over(gap),
            Effect::Release(partitions) => replica.release(partitions),
            Effect::CompareRecords(partitions) => return Some(AsyncEffect::CompareRecords { partitions }),
            Effect::Close { peer, reason } => self.close_link(peer, reason),
            Effect::ReadLog { peer, link, ranges, bytes_max } => {
                return Some(AsyncEffect::ReadLog { peer, link, ranges, bytes_max });
            }
            Effect::StartTransfer { from, partition } => {
                return Some(AsyncEffect::Transfer { from, partition });
            }
            Effect::Synced { layout_version, partitions } => {
                return Some(AsyncEffect::ReportSynced { layout_version, partitions });
            }
        }
        None
    }

    fn send(&self, to: ReplicaId, outgoing: OutgoingItem) {
        let Some(link) = self.links.get(&to) else { return };
        // Close the link if its queue is full. Acknowledgments count the entries on a link, so none may be
        // dropped silently.
        if link.sender.try_send(outgoing).is_err() {
            link.closed.cancel();
        }
    }

    fn close_link(&self, peer: ReplicaId, reason: CloseReason) {
        if let Some(link) = self.links.get(&peer) {
            sojourn_base::warn!(peer = %peer, ?reason, "closing a replication link");
            link.closed.cancel();
        }
    }
}
