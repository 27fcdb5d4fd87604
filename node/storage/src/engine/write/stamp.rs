//! Provides the origin and the timestamps for this node's writes.
//!
//! After a restart, timestamps resume above those of the writes that a crash may have lost, unless a majority
//! shows that the clock was far ahead before. Such a lost write can then win over a newer one. It cannot
//! revive a pre-login ID, because a rotation always records a timestamp above the previous login's.

use std::sync::atomic::Ordering;

use sojourn_model::session::{Origin, ReplicaId};

use crate::engine::Engine;
use crate::engine::shared::EngineShared;

impl Engine {
    /// Sets this node's replica ID. The engine rejects writes until it is set.
    pub fn set_replica_id(&self, replica: ReplicaId) {
        self.shared.replica_id.store(replica.0, Ordering::Release);
    }

    /// Returns the identity under which this node accepts writes: its replica ID and its incarnation (restart
    /// counter). The replica ID is 0 until it is set.
    #[must_use]
    pub fn origin(&self) -> Origin {
        self.shared.local_origin()
    }

    /// Returns the highest timestamp that this node has assigned to a write or received from a peer.
    #[must_use]
    pub fn highest_timestamp(&self) -> u64 {
        self.shared.hybrid_clock.lock().last_timestamp()
    }
}

impl EngineShared {
    pub(in crate::engine) fn local_origin(&self) -> Origin {
        Origin { replica: ReplicaId(self.replica_id.load(Ordering::Acquire)), incarnation: self.incarnation }
    }

    /// Returns a new timestamp for a local write at `now_ms`.
    pub(super) fn next_timestamp(&self, now_ms: u64) -> u64 {
        let mut clock = self.hybrid_clock.lock();
        // Discard any lead that came from a wrong clock. Otherwise, peers would defer all later writes too.
        if let Some(ahead_max_ms) = self.future_timestamp_tolerance_ms() {
            clock.rewind_if_ahead(now_ms, ahead_max_ms);
        }
        clock.tick(now_ms)
    }

    /// Returns how far ahead of the wall clock a valid timestamp can be, in milliseconds. A timestamp that is
    /// further ahead came from a wrong clock. Returns `None` unless this node's own clock agrees with the
    /// majority of nodes.
    pub(super) fn future_timestamp_tolerance_ms(&self) -> Option<u64> {
        // A peer's clock may be ahead by the spread, and the local clock may then be set back by the offset.
        let ahead_max_ms = self.config.clock_spread_max_ms().saturating_add(self.config.clock_offset_max_ms);
        (self.wall_clock_validator.agrees_with_majority() && !sojourn_model::injected_bug!(StampsStayAhead))
            .then_some(ahead_max_ms)
    }
}
