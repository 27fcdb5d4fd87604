//! Duplicates, reorders and corrupts replicated log entries just before the engine applies them. A
//! deliberately malformed or forged entry is called poisoned.

use std::collections::BTreeMap;

use bytes::Bytes;
use sojourn_node::engine::LogEntry;
use sojourn_node::env::{Rng, StdRng};
use sojourn_node::replication::Replica;
use sojourn_node::session::{DecodeLimits, Origin, Register, Session, SessionState, Value, ValueKind};

use super::SimulatedWorld;
use crate::core_level::network::NetworkFault;
use crate::internal::plan::NodeId;
use crate::internal::record::RunEvent;

/// The name of an attribute that the simulator adds to forged log entries. If a session contains this
/// attribute, a node has accepted a forged entry.
pub(in crate::core_level) const FORGED_ENTRY_MARKER_ATTRIBUTE: &str = "poison";

/// Returns whether a log entry's payload contains `FORGED_ENTRY_MARKER_ATTRIBUTE`, which the simulator adds
/// to the entries that it forges. This does not detect payloads that were replaced with random bytes or
/// zeros.
pub(in crate::core_level) fn contains_forged_entry_marker(fragment: &[u8]) -> bool {
    fragment
        .windows(FORGED_ENTRY_MARKER_ATTRIBUTE.len())
        .any(|bytes| bytes == FORGED_ENTRY_MARKER_ATTRIBUTE.as_bytes())
}

/// The maximum number of log entries that one `Poison` fault replaces with malformed or forged entries.
const CORRUPTED_LOG_ENTRIES_PER_FAULT_MAX: usize = 8;

/// The size of a log entry payload that exceeds the decoder's limit by one byte.
const OVERSIZED_ENTRY_PAYLOAD_BYTES: usize = (4 << 20) + 1;

const DECADE_MS: u64 = 10 * 365 * 86_400_000;

/// Tracks the active faults that corrupt the log entries which a node receives. For each fault, stores the
/// target node and the number of entries corrupted so far.
#[derive(Default)]
pub(super) struct LogEntryCorruptionTracker {
    node_and_corruption_count_by_fault: BTreeMap<usize, (NodeId, usize)>,
}

impl LogEntryCorruptionTracker {
    pub(super) fn begin_fault(&mut self, fault_index: usize, node: NodeId) {
        self.node_and_corruption_count_by_fault.insert(fault_index, (node, 0));
    }

    pub(super) fn end_fault(&mut self, fault_index: usize) {
        self.node_and_corruption_count_by_fault.remove(&fault_index);
    }

    /// Finds a `Poison` fault that targets `node` and has not reached its limit of corrupted log entries.
    /// Counts one more entry against that limit, and returns the fault's index.
    fn try_reserve_log_entry_corruption(&mut self, node: NodeId) -> Option<usize> {
        let can_poison = |(target, count): &&mut (NodeId, usize)| {
            *target == node && *count < CORRUPTED_LOG_ENTRIES_PER_FAULT_MAX
        };
        let mut faults = self
            .node_and_corruption_count_by_fault
            .iter_mut()
            .map(|(fault_index, fault)| (*fault_index, fault));
        let (fault_index, (_, count)) = faults.find(|(_, fault)| can_poison(fault))?;
        *count += 1;
        Some(fault_index)
    }
}

impl SimulatedWorld {
    /// Duplicates, reorders or corrupts an incoming batch of log entries, according to the active faults.
    /// Returns the entries to apply immediately.
    pub(in crate::core_level) fn tamper_with_batch(
        &mut self,
        process: (NodeId, u64),
        mut entries: Vec<LogEntry>,
    ) -> Vec<LogEntry> {
        let duplicate = |effect: &NetworkFault| match effect {
            NetworkFault::DuplicateBatches { probability_permille } => Some(*probability_permille),
            _ => None,
        };
        if let Some(fault) = self.network.pick_fault_affecting_message(&mut self.rng, duplicate) {
            self.record_fault_had_effect(fault);
            self.apply_entries_after_delay(process, entries.clone(), 3_000_000);
        }
        let reorder = |effect: &NetworkFault| match effect {
            NetworkFault::ReorderLogEntries { probability_permille } => Some(*probability_permille),
            _ => None,
        };
        if let Some(fault) = self.network.pick_fault_affecting_message(&mut self.rng, reorder) {
            self.record_fault_had_effect(fault);
            for index in (1..entries.len()).rev() {
                let other = self.rng.random_range(0..=index);
                entries.swap(index, other);
            }
            // Delay one entry, so that later batches overtake it.
            if let Some(late) = entries.pop() {
                self.apply_entries_after_delay(process, vec![late], 500_000);
            }
        }
        self.corrupt_random_entry(process, entries)
    }

    /// Applies replicated log entries on a node after a random delay, to simulate late or duplicate delivery.
    fn apply_entries_after_delay(
        &mut self,
        process: (NodeId, u64),
        entries: Vec<LogEntry>,
        delay_us_max: u64,
    ) {
        let delay_us = self.rng.random_range(1_000..=delay_us_max);
        self.schedule_on_node(process, delay_us, move |world| {
            let Some(running) = world.running_node(process) else { return };
            let engine = running.context.engine.clone();
            let apply = async move { drop(Replica::apply(&*engine, entries).await) };
            world.run_on_node(process, apply, |_, ()| {});
        });
    }

    fn corrupt_random_entry(&mut self, process: (NodeId, u64), mut entries: Vec<LogEntry>) -> Vec<LogEntry> {
        if entries.is_empty() {
            return entries;
        }
        let Some(fault) =
            self.fault_tracker.log_entry_corruption_faults.try_reserve_log_entry_corruption(process.0)
        else {
            return entries;
        };
        let index = self.rng.random_range(0..entries.len());
        let (Some(valid_entry), Some(running)) = (entries.get(index).cloned(), self.running_node(process))
        else {
            return entries;
        };
        let engine = running.context.engine.clone();
        let origin = running.context.replica_identity;
        let kind = self.rng.random_range(0..5);
        let wall_ms = self.machine_mut(process.0).map_or(0, |machine| machine.clock.peek_wall_ms());
        let Some(poisoned) =
            build_malformed_or_forged_entry(&valid_entry, kind, origin, wall_ms, &mut self.rng)
        else {
            return entries;
        };
        self.record_fault_had_effect(fault);
        self.add_to_trace_hash(&("poison", process, kind));
        // Also deliver the valid entry over another route, so that the write is not lost.
        self.apply_entries_after_delay(process, vec![valid_entry], 2_000_000);
        if let Some(entry) = entries.get_mut(index) {
            *entry = poisoned;
        }
        let rejected_before = engine.monitor().stats().refused_entries;
        self.schedule_on_node(process, 1_000, move |world| {
            if engine.monitor().stats().refused_entries > rejected_before {
                world.record_event(RunEvent::InvalidEntryRejected { node: process.0 });
            }
        });
        entries
    }
}

/// Returns a malformed or forged copy of an entry. `kind` selects the type of corruption.
fn build_malformed_or_forged_entry(
    valid_entry: &LogEntry,
    kind: u32,
    receiver: Origin,
    wall_ms: u64,
    rng: &mut StdRng,
) -> Option<LogEntry> {
    let random_bytes = |rng: &mut StdRng| {
        let length = rng.random_range(0..200);
        (0..length).map(|_| rng.random()).collect::<Vec<u8>>()
    };
    let fragment = match kind {
        0 => Bytes::from(random_bytes(rng)),
        1 => Bytes::from(vec![0; OVERSIZED_ENTRY_PAYLOAD_BYTES]),
        // The entry claims to come from the receiver, which never wrote it.
        2 => {
            return Some(LogEntry {
                origin: receiver,
                seq: valid_entry.seq + 1_000,
                fragment: forge_entry_payload(valid_entry, 0, wall_ms)?,
                ..valid_entry.clone()
            });
        }
        // The fragment contains a write with a later sequence number than the entry's own.
        3 => forge_entry_payload(valid_entry, 1_000, wall_ms)?,
        // The timestamp is ten years in the future.
        _ => forge_entry_payload(valid_entry, 0, wall_ms + DECADE_MS)?,
    };
    Some(LogEntry { fragment, ..valid_entry.clone() })
}

fn forge_entry_payload(valid_entry: &LogEntry, seq_offset: u64, wall_ms: u64) -> Option<Bytes> {
    let mut session = Session::decode(&valid_entry.fragment, &DecodeLimits::default()).ok()?;
    let SessionState::Live(body) = &mut session.root else { return None };
    let mut dot = valid_entry.dot();
    dot.seq += seq_offset;
    let value = Value { kind: ValueKind::Text, bytes: Bytes::from_static(b"poison") };
    body.attributes.insert(
        FORGED_ENTRY_MARKER_ATTRIBUTE.into(),
        Register::default().write(dot, wall_ms << 16, Some(value)),
    );
    Some(session.encode())
}
