//! Passes events to the replication core, and executes the effects that it returns.

use std::sync::Arc;

use sojourn_model::session::{Partition, ReplicaId};
use sojourn_storage::engine::LogRange;

use super::outgoing::Outgoing;
use super::{Shared, State};
use crate::core::{CloseReason, Effect, Event, Message};
use crate::replica::Replica;

/// An effect that needs I/O, and therefore runs in its own task.
enum Slow {
    ReadLog { peer: ReplicaId, link: u64, ranges: Vec<LogRange>, bytes_max: usize },
    Transfer { from: ReplicaId, partition: Partition },
    ReportSynced { layout_version: u64, partitions: Vec<Partition> },
    CompareRecords { partitions: Vec<Partition> },
}

impl Shared {
    /// Passes `event` to the core and executes the resulting effects. Effects that need I/O are spawned, so
    /// this never waits for them.
    pub(crate) fn handle(self: &Arc<Self>, event: Event) {
        let now = self.env.clock.now();
        let mut slow = Vec::new();
        // Classify the event before the core consumes it. Frequent events skip the updates that they cannot
        // affect.
        let is_new_topology = matches!(event, Event::Topology(_));
        let may_confirm = !matches!(event, Event::Committed(_) | Event::EntriesApplied { .. });
        let may_change_leases =
            !matches!(event, Event::Committed(_) | Event::Received { message: Message::BatchAck { .. }, .. });
        {
            use Event::{Connected, Disconnected, Tick, Topology};
            let may_change_company =
                matches!(event, Connected { .. } | Disconnected { .. } | Tick | Topology(_));
            let mut state = self.state.lock();
            let State { core, rng, .. } = &mut *state;
            let planned = core.wake_at();
            let effects = core.handle(event, now, &*self.replica, rng);
            if core.wake_at() < planned {
                self.region.tick_wanted.notify_one();
            }
            if may_change_leases {
                self.region.publish(core.lease_state(), core.topology(), is_new_topology);
            }
            if may_change_company {
                let company = core.company(now.monotonic);
                self.company.send_if_modified(|last| {
                    let is_other = *last != company;
                    *last = company;
                    is_other
                });
            }
            // Execute the effects under the lock, so that each link sends messages in the order in which the
            // core produced them.
            for effect in effects {
                slow.extend(state.carry_out(effect, &*self.replica));
            }
        }
        self.learned.notify_waiters();
        if may_confirm {
            self.region.confirmed.notify_waiters();
        }
        for work in slow {
            self.start(work);
        }
    }

    fn start(self: &Arc<Self>, work: Slow) {
        let shared = self.clone();
        match work {
            Slow::ReadLog { peer, link, ranges, bytes_max } => {
                self.spawn("replication.read_log", async move {
                    let page = shared.replica.read_log(&ranges, bytes_max).await;
                    shared.handle(Event::LogRead { peer, link, page });
                });
            }
            Slow::ReportSynced { layout_version, partitions } => {
                self.spawn("replication.sync", shared.report_synced(layout_version, partitions));
            }
            Slow::CompareRecords { partitions } => {
                self.spawn("replication.compare_records", shared.compare_records(partitions));
            }
            Slow::Transfer { from, partition } => {
                self.spawn("replication.transfer", async move {
                    let outcome = shared.transfer(from, partition).await;
                    if let Err(error) = &outcome {
                        sojourn_base::warn!(
                            peer = %from,
                            partition = partition.0,
                            %error,
                            "partition transfer failed"
                        );
                    }
                    shared.handle(Event::TransferEnded { partition, brought: outcome.ok() });
                });
            }
        }
    }
}

impl State {
    /// Executes `effect` immediately, or returns it if it must run in its own task.
    fn carry_out(&mut self, effect: Effect, replica: &dyn Replica) -> Option<Slow> {
        match effect {
            Effect::SendEntries { to, entries, relay } => self.send(to, Outgoing::Entries { entries, relay }),
            Effect::Send { to, message } => self.send(to, Outgoing::Message(message)),
            Effect::Clock(verdict) => replica.set_clock(verdict),
            Effect::Current { until } => replica.set_current_until(until),
            Effect::Retire(floors) => {
                floors.into_iter().for_each(|(partition, it)| replica.retire(partition, it))
            }
            Effect::CompareDisk(remembered) => replica.compare_with_remembered(remembered),
            Effect::Throttle { until } => replica.throttle(until),
            Effect::PassOver(gap) => replica.pass_over(gap),
            Effect::Release(partitions) => replica.release(partitions),
            Effect::CompareRecords(partitions) => return Some(Slow::CompareRecords { partitions }),
            Effect::Close { peer, reason } => self.close(peer, reason),
            Effect::ReadLog { peer, link, ranges, bytes_max } => {
                return Some(Slow::ReadLog { peer, link, ranges, bytes_max });
            }
            Effect::StartTransfer { from, partition } => return Some(Slow::Transfer { from, partition }),
            Effect::Synced { layout_version, partitions } => {
                return Some(Slow::ReportSynced { layout_version, partitions });
            }
        }
        None
    }

    fn send(&self, to: ReplicaId, outgoing: Outgoing) {
        let Some(link) = self.links.get(&to) else { return };
        // Close the link if its queue is full. Acknowledgments count the entries on a link, so none may be
        // dropped silently.
        if link.sender.try_send(outgoing).is_err() {
            link.closed.cancel();
        }
    }

    fn close(&self, peer: ReplicaId, reason: CloseReason) {
        if let Some(link) = self.links.get(&peer) {
            sojourn_base::warn!(peer = %peer, ?reason, "closing a replication link");
            link.closed.cancel();
        }
    }
}
