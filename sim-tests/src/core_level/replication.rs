//! Drives each node's replication state machine (`Core`): passes events to it, and executes the effects that
//! it returns.

use std::sync::Arc;
use std::time::Duration;

use sojourn_node::engine::LogEntry;
use sojourn_node::replication::CommittedEntries;
use sojourn_node::replication::core::{Effect, Event};
use sojourn_node::session::{DecodeLimits, ReplicaId, Session, SessionState};

use super::SimulatedWorld;
use super::links::Frame;
use super::node::OpenLink;
use crate::internal::plan::NodeId;
use crate::internal::record::RunEvent;

impl SimulatedWorld {
    /// Passes an event to a node's replication state machine, and executes the effects that it returns.
    pub(super) fn handle_replication_event(&mut self, process: (NodeId, u64), event: Event) {
        let Some(running) = self.running_node(process) else { return };
        let now = running.context.env.clock.now();
        let effects =
            running.replication_core.handle_event(event, now, &*running.context.engine, &mut running.rng);
        for effect in effects {
            self.execute_replication_effect(process, effect);
        }
    }

    fn execute_replication_effect(&mut self, process: (NodeId, u64), effect: Effect) {
        match effect {
            Effect::SendEntries { to, entries, relay } => {
                if let Some(link) = self.find_open_link_to_peer(process, to) {
                    self.send_entries(link.connection_id, link.local_side_index, &entries, relay);
                }
            }
            Effect::Send { to, message } => {
                if let Some(link) = self.find_open_link_to_peer(process, to) {
                    self.send_frame(
                        link.connection_id,
                        link.local_side_index,
                        Frame::ReplicationMessage(message),
                    );
                }
            }
            Effect::Close { peer, .. } => {
                if let Some(link) = self.find_open_link_to_peer(process, peer) {
                    // Close the link only after the core has finished this event, as the driver's task does.
                    self.schedule_on_node(process, 0, move |world| {
                        world.close_connection(link.connection_id, link.local_side_index)
                    });
                }
            }
            Effect::ReadLog { peer, link, missing_ranges, bytes_max } => {
                let Some(running) = self.running_node(process) else { return };
                let engine = running.context.engine.clone();
                let read = async move { engine.read_log(&missing_ranges, bytes_max).await };
                self.run_on_node(process, read, move |world, page| {
                    world.schedule_on_node(process, 0, move |world| {
                        world.handle_replication_event(process, Event::LogRead { peer, link, page })
                    });
                });
            }
            Effect::AllowServingRequestsUntil { serve_until } => {
                if let Some(running) = self.running_node(process) {
                    running.context.engine.monitor().allow_serving_until(serve_until);
                }
            }
            Effect::RetireOrigins(floors) => {
                self.add_to_trace_hash(&("retire", process, floors.len()));
                if let Some(running) = self.running_node(process) {
                    floors.into_iter().for_each(|(partition, it)| {
                        running.context.engine.maintenance().retire_origins(partition, it)
                    });
                }
            }
            // Only the full level starts nodes from old snapshots.
            Effect::CheckDiskRollback(_) => {}
            Effect::ThrottleWrites { until: serve_until } => {
                if let Some(running) = self.running_node(process) {
                    running.context.engine.monitor().throttle_writes_until(serve_until);
                }
            }
            Effect::CompareRecords(partitions) => self.start_comparing_records_with_peer(process, partitions),
            Effect::Release(partitions) => {
                self.add_to_trace_hash(&("release", process, &partitions));
                if let Some(running) = self.running_node(process) {
                    running.context.engine.maintenance().delete_reassigned_partitions(partitions);
                }
            }
            Effect::StartTransfer { from, partition } => {
                self.start_partition_transfer(process, from, partition)
            }
            Effect::Synced { layout_version, partitions } => {
                self.spawn_task_to_report_sync_complete(process, layout_version, partitions);
            }
            Effect::PassOver(gap) => {
                if let Some(running) = self.running_node(process) {
                    running.context.engine.skip_lost_log_entries(gap);
                }
            }
            Effect::Clock(verdict) => {
                if let Some(running) = self.running_node(process) {
                    running.context.engine.set_clock_verdict(verdict);
                    self.update_readiness(process.0);
                }
            }
        }
    }

    fn find_open_link_to_peer(&mut self, process: (NodeId, u64), peer: ReplicaId) -> Option<OpenLink> {
        self.running_node(process)?.links_by_peer.get(&peer).copied()
    }

    /// Records the timestamps of a node's newly committed writes, and passes the writes to the node's
    /// replication state machine.
    pub(super) fn handle_local_commits(&mut self, process: (NodeId, u64), new: CommittedEntries) {
        let Some(running) = self.running_node(process) else { return };
        let origin = running.context.replica_identity;
        let count = running.context.engine.config().partition_count;
        let last = running.context.engine.highest_timestamp();
        for (entry, hlc_timestamp) in new.entries.iter().zip(infer_timestamps(&new.entries, last)) {
            self.record_event(RunEvent::WriteTimestamped {
                node: process.0,
                replica_id: origin.replica.0,
                incarnation: origin.incarnation,
                partition: entry.key.partition(count).0,
                sequence_number: entry.seq,
                hlc_timestamp,
            });
        }
        if new.skipped {
            self.handle_replication_event(process, Event::CommitsSkipped);
        }
        self.handle_replication_event(process, Event::Committed(new.entries));
        if let Some(running) = self.running_node(process) {
            running.peak_peer_buffer_bytes =
                running.peak_peer_buffer_bytes.max(running.largest_peer_buffer_bytes());
        }
    }

    /// Schedules the next timer event (`Event::Tick`) for a node's replication state machine, at the time
    /// that the state machine requests. Handling that event schedules the next one.
    pub(super) fn schedule_replication_timer(&mut self, process: (NodeId, u64)) {
        let now = self.true_time.elapsed();
        let Some(running) = self.running_node(process) else { return };
        let wait = running.replication_core.next_tick_at().saturating_sub(now).max(Duration::from_millis(1));
        let wait_us = u64::try_from(wait.as_micros()).unwrap_or(u64::MAX);
        self.schedule_on_node(process, wait_us, move |world| {
            world.handle_replication_event(process, Event::Tick);
            world.schedule_replication_timer(process);
        });
    }
}

/// Returns the HLC timestamp of each log entry, in order. `last` is the highest timestamp that the node has
/// seen.
///
/// Some entries, such as touches and counter updates, do not store a timestamp. For those, this returns the
/// next entry's timestamp minus one, or `last` for the final entry.
fn infer_timestamps(entries: &[Arc<LogEntry>], last: u64) -> Vec<u64> {
    let mut next = last + 1;
    let mut stamps: Vec<u64> = entries
        .iter()
        .rev()
        .map(|entry| {
            next = extract_write_timestamp(entry).unwrap_or(next - 1);
            next
        })
        .collect();
    stamps.reverse();
    stamps
}

/// Returns the timestamp of a log entry's write, or `None` if the entry's payload does not contain it.
fn extract_write_timestamp(entry: &LogEntry) -> Option<u64> {
    let fragment = Session::decode(&entry.fragment, &DecodeLimits::default()).ok()?;
    if let SessionState::Revoked(revocation) = &fragment.root {
        return Some(revocation.stamp.hlc);
    }
    if let Some(lapsed) = fragment.body().and_then(|body| body.lapsed) {
        return Some(lapsed.hlc);
    }
    let body = fragment.body()?;
    // A login can also replicate the complete state.
    if fragment.complete && body.auth.is_empty() {
        return Some(fragment.birth.created.hlc);
    }
    let attributes = body.attributes.values().flat_map(|register| register.writes());
    let written = attributes.map(|write| (write.dot, write.hlc));
    let logins = body.auth.writes().iter().map(|write| (write.dot, write.hlc));
    written.chain(logins).find(|(dot, _)| *dot == entry.dot()).map(|(_, hlc)| hlc)
}
