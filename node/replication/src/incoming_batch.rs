//! Converts the result of applying a received batch into an event for the replication core.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;

use sojourn_model::session::{Dot, Origin, Partition, ReplicaId};

use super::batch::DecodedBatch;
use super::core::Event;
use super::replica::ApplyBatchOutcome;

/// The metadata of a received batch, kept while the engine applies the batch's entries.
#[derive(Debug)]
pub struct IncomingBatch {
    entry_count: u64,
    should_relay: bool,
    /// The IDs of the entries whose writer has asked to be notified once they are synced to disk.
    writes_to_confirm: BTreeSet<(Partition, Origin, u64)>,
}

impl IncomingBatch {
    /// Captures the metadata of `batch`. Call this before the engine consumes the entries.
    #[must_use]
    pub fn new(batch: &DecodedBatch, partition_count: u32) -> Self {
        let needing_confirmation = batch.entries.iter().filter(|entry| entry.ack);
        let dot = |entry: &sojourn_storage::engine::LogEntry| {
            (entry.key.partition(partition_count), entry.origin, entry.seq)
        };
        Self {
            entry_count: batch.entries.len() as u64,
            should_relay: batch.relay,
            writes_to_confirm: needing_confirmation.map(dot).collect(),
        }
    }

    /// Builds the event that tells the replication core that this batch was applied. Also returns the IDs of
    /// the writes that this node must acknowledge as durable once its log is synced to disk.
    #[must_use]
    pub fn into_event_and_confirmations(
        self,
        from: ReplicaId,
        link: u64,
        applied: ApplyBatchOutcome,
    ) -> (Event, Vec<(Partition, Dot)>) {
        let needs_confirmation = |(partition, dot): &(Partition, Dot)| {
            self.writes_to_confirm.contains(&(*partition, dot.origin, dot.seq))
        };
        // Confirm duplicates too, but not entries that the engine rejected or deferred.
        let to_confirm = applied.present.into_iter().filter(needs_confirmation).collect();
        let pass_on = if self.should_relay { applied.new } else { Vec::new() };
        (Event::EntriesApplied { from, link, taken: self.entry_count, pass_on }, to_confirm)
    }
}
