//! Merges full record states from peers, which arrive through partition transfers, repairs and fetches of
//! partial records.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::{Key, Partition, Session, VersionVector};
use sojourn_model::validate::replicated::{newest_hlc, validate_state};

use super::merge::Merged;
use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::partition::PartitionState;
use crate::engine::shared::{Cell, Shared, no_partition};

/// Describes which writes are contained in the full states that a peer sent.
///
/// `whole` is a lower bound: the states are guaranteed to contain those writes. `seen` is an upper bound: the
/// states contain no write beyond it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Covered {
    /// The states are not guaranteed to contain any particular write.
    Unknown {
        /// The highest writes that the states may contain.
        seen: VersionVector,
    },
    /// Each state contains all writes to its own record that `whole` covers.
    EachRecord {
        /// The writes that each state is guaranteed to contain, if they apply to its record.
        whole: VersionVector,
        /// The highest writes that each state may contain.
        seen: VersionVector,
    },
    /// The states complete a transfer. Together, all states of that transfer contain every write to the
    /// partition that `whole` covers.
    Partition {
        /// The writes that the transfer is guaranteed to contain.
        whole: VersionVector,
        /// The highest writes that the transfer may contain.
        seen: VersionVector,
    },
}

impl Covered {
    fn each_record(&self) -> Option<&VersionVector> {
        match self {
            Self::Unknown { .. } => None,
            Self::EachRecord { whole, .. } | Self::Partition { whole, .. } => Some(whole),
        }
    }
}

/// The result of merging one full state from a peer.
enum Outcome {
    Merged,
    Refused,
    /// The state was not merged, because its timestamp is too far ahead of this node's clock.
    TooEarly,
}

impl Engine {
    /// Merges full states from a peer into one partition, for a transfer, a repair or a fetch of partial
    /// records.
    ///
    /// A record that was lost on disk is restored only from a state that is guaranteed to contain all the
    /// lost writes. An empty state means that the sender has no complete copy of the record. That record is
    /// marked as partial here too, and is fetched from other peers.
    ///
    /// # Errors
    /// Returns [`StepError::InvalidArgument`](crate::engine::StepError::InvalidArgument) if a state is
    /// malformed, invalid or belongs to another partition. Returns [`EngineError::NotReady`] if a state's
    /// timestamp is more than `clock_offset_max_ms` ahead of the wall clock, in which case a later retry may
    /// succeed. In both cases, the other states are merged, but the partition's version vector does not
    /// advance.
    pub async fn merge_states(
        &self,
        partition: Partition,
        states: Vec<(Key, Bytes)>,
        covered: Covered,
    ) -> Result<(), EngineError> {
        let shared = &self.shared;
        let cell = shared.cell(partition).ok_or_else(|| no_partition(partition))?;
        if let Covered::Unknown { seen } | Covered::Partition { seen, .. } = &covered
            && !sojourn_model::injected_bug!(TokenForgetsTransfers)
        {
            // Record the transfer before any of its records becomes readable, because a reader's causal token
            // must cover the writes in that record.
            shared.with(cell, |state| state.transfer_arrives(seen, shared.env.clock.monotonic()));
        }
        if cell.state.lock().leftovers().is_some() {
            return Err(EngineError::not_ready(
                "the partition was released, and its data is still being deleted",
            ));
        }
        let (mut refused, mut too_early) = (0usize, 0usize);
        for (key, state) in states {
            shared.wait_for_room().await?;
            if self.partition(&key) != partition {
                refused += 1;
                continue;
            }
            if state.is_empty() {
                shared.mark_missing(cell, key, &covered);
                continue;
            }
            match shared.merge_state(cell, key, &state, &covered).await? {
                Outcome::Merged => {}
                Outcome::Refused => refused += 1,
                Outcome::TooEarly => too_early += 1,
            }
        }
        if refused > 0 {
            let detail = format!("contains {refused} malformed or invalid records");
            return Err(EngineError::invalid("states", detail));
        }
        if too_early > 0 {
            let detail = format!("{too_early} records have timestamps too far ahead of this node's clock");
            return Err(EngineError::NotReady { detail });
        }
        if let Covered::Partition { mut whole, .. } = covered {
            let own = shared.origin();
            shared.with(cell, |state| {
                // A peer must not advance this node's origin past the last sequence number that this node
                // assigned. The next local write would be numbered after it, leaving a gap that no node can
                // fill.
                let given = state.last_given(&own);
                whole.dots.entry(own).and_modify(|seq| *seq = given.min(*seq));
                whole.dots.retain(|_, seq| *seq > 0);
                state.vectors.join(&whole);
                state.touch_metadata();
            });
            cell.advanced.notify_waiters();
            shared.jumped();
        }
        Ok(())
    }
}

impl Shared {
    /// Marks a record as partial because the transfer's sender has no complete copy of it.
    fn mark_missing(&self, cell: &Cell, key: Key, covered: &Covered) {
        let Covered::Partition { whole, .. } = covered else { return };
        self.with(cell, |partition| partition.mark_missing(key, whole));
        self.partial_keys.push(key);
    }

    async fn merge_state(
        self: &Arc<Self>,
        cell: &Cell,
        key: Key,
        state: &Bytes,
        covered: &Covered,
    ) -> Result<Outcome, EngineError> {
        let Ok(session) = Session::decode(state, &self.decode) else { return Ok(Outcome::Refused) };
        let now_ms = self.env.clock.wall_ms();
        if sojourn_model::injected_bug!(TransferDropsRevocations) && session.body().is_none() {
            return Ok(Outcome::Merged);
        }
        let mut loaded = None;
        loop {
            let now = self.env.clock.monotonic();
            let merge = |partition: &mut PartitionState| {
                if validate_state(&session, self.own(partition)).is_err() {
                    return Err(Outcome::Refused);
                }
                // A state with a timestamp too far in the future is not merged, and does not advance this
                // node's clock.
                let offset_max_ms = self.config.clock_offset_max_ms;
                if self.clock.lock().observe(newest_hlc(&session), now_ms, offset_max_ms).is_err() {
                    return Err(Outcome::TooEarly);
                }
                match self.merge_into(partition, key, session.clone(), loaded.as_ref(), now_ms) {
                    Ok(Merged::Cold { evictions }) => return Ok(Some(evictions)),
                    // The session's retention period has ended, so a lost copy no longer needs repair.
                    Ok(Merged::TooLate) => partition.forgo(key),
                    // Ignore a state that may be missing some of a lost record's writes. The record stays
                    // lost.
                    Ok(_) if !partition.may_restore(&key, covered.each_record(), now) => {}
                    Ok(Merged::Changed(change)) => {
                        self.apply_change(partition, key, change);
                        // The log has no entry for this change, so only a checkpoint can make it durable.
                        partition.not_logged(key);
                        if let Covered::EachRecord { whole, seen } = covered
                            && !sojourn_model::injected_bug!(TokenForgetsRepairs)
                        {
                            partition.merged_ahead(key, (whole, seen), now);
                        }
                    }
                    Ok(Merged::Unchanged) if session.complete => partition.mark_whole(&key),
                    Ok(Merged::Unchanged) => {}
                    Err(_) => return Err(Outcome::Refused),
                }
                Ok(None)
            };
            match self.with(cell, merge) {
                Ok(Some(evictions)) => loaded = Some(self.load(key, evictions).await?),
                Ok(None) => break,
                Err(left_out) => return Ok(left_out),
            }
        }
        self.evict_from(cell);
        Ok(Outcome::Merged)
    }
}
