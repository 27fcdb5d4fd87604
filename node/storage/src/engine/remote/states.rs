//! Merges full states from peers: transfers of whole partitions, repairs, and fetches of partial
//! records.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_model::session::{Key, Partition, Session, VersionVector};
use sojourn_model::validate::replicated::{newest_hlc, validate_state};

use super::merge::Merged;
use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::partition::PartitionState;
use crate::engine::shared::{Cell, Shared, no_partition};

/// Which writes the full states of a peer contain.
///
/// `whole` names writes that are in them for certain. `seen` names the highest writes that may be
/// in them: a state has nothing that `seen` does not name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Covered {
    /// It is not known what the states contain for certain.
    Unknown {
        /// The highest writes that may be in them.
        seen: VersionVector,
    },
    /// Each state contains all writes of its own record that `whole` names.
    EachRecord {
        /// The writes that are in it for certain.
        whole: VersionVector,
        /// The highest writes that may be in it.
        seen: VersionVector,
    },
    /// These are the last states of a transfer. All states of the transfer together contain all
    /// writes of the partition that `whole` names.
    Partition {
        /// The writes that are in them for certain.
        whole: VersionVector,
        /// The highest writes that may be in them.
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

/// What has become of one state.
enum Outcome {
    Merged,
    Refused,
    /// Its timestamp is too far ahead of this node's clock.
    TooEarly,
}

impl Engine {
    /// Merges full states of one partition: a transfer, a repair, a fetch of partial records. A
    /// record that this node's disk has lost is restored only from a state that contains for
    /// certain everything that was lost. An empty state stands for a record that the sender does
    /// not hold whole: it becomes partial here too, and is fetched from others.
    ///
    /// # Errors
    /// [`StepError::InvalidArgument`](crate::engine::StepError::InvalidArgument) if a state is
    /// malformed, invalid or of another partition, [`EngineError::NotReady`] if one is stamped more
    /// than `clock_offset_max_ms` ahead of the wall clock and may be taken later. Either way the
    /// other states are merged, and the partition's version vector does not advance.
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
            // Noted before the first of these records can be read here: the causal token that its
            // reader gets must name the writes in it.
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
                // A peer must not advance the numbers of this node's own writes beyond those that
                // this node has given. The next write here would be numbered after them and leave a
                // gap that nobody can fill.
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
    /// Marks a record as partial that the sender of a transfer does not hold whole.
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
                // A state from a clock that is too far ahead is not merged, and does not advance
                // this node's clock.
                let offset_max_ms = self.config.clock_offset_max_ms;
                if self.clock.lock().observe(newest_hlc(&session), now_ms, offset_max_ms).is_err() {
                    return Err(Outcome::TooEarly);
                }
                match self.merge_into(partition, key, session.clone(), loaded.as_ref(), now_ms) {
                    Ok(Merged::Cold { evictions }) => return Ok(Some(evictions)),
                    Ok(Merged::TooLate) => partition.forgo(key),
                    Ok(_) if !partition.may_restore(&key, covered.each_record(), now) => {}
                    Ok(Merged::Changed(change)) => {
                        self.apply_change(partition, key, change);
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
