//! The origin and the timestamps of this node's writes.

use std::sync::atomic::Ordering;

use sojourn_model::session::{Origin, ReplicaId};

use crate::engine::Engine;
use crate::engine::shared::Shared;

impl Engine {
    /// Tells the engine which node it is. No write is admitted before.
    pub fn set_replica(&self, replica: ReplicaId) {
        self.shared.replica.store(replica.0, Ordering::Release);
    }

    /// The origin of writes made here: this node and this start. Replica 0 until it is set.
    #[must_use]
    pub fn origin(&self) -> Origin {
        self.shared.origin()
    }

    /// The highest timestamp that this node has given to a write or has seen on one.
    #[must_use]
    pub fn last_stamp(&self) -> u64 {
        self.shared.clock.lock().last()
    }
}

impl Shared {
    pub(in crate::engine) fn origin(&self) -> Origin {
        Origin { replica: ReplicaId(self.replica.load(Ordering::Acquire)), incarnation: self.incarnation }
    }

    /// A timestamp for a write made now.
    pub(super) fn stamp(&self, now_ms: u64) -> u64 {
        let mut clock = self.clock.lock();
        if let Some(ahead_max_ms) = self.ahead_max_ms() {
            clock.leave_future(now_ms, ahead_max_ms);
        }
        clock.tick(now_ms)
    }

    /// How far ahead of the wall clock timestamps may be. Only while a majority of the clocks has
    /// confirmed the wall clock: then a timestamp further ahead came from a clock that was wrong.
    pub(super) fn ahead_max_ms(&self) -> Option<u64> {
        // Twice the permitted offset: a peer's clock may be ahead by one, and the wall clock may be
        // set back by one.
        let ahead_max_ms = 2 * self.config.clock_offset_max_ms;
        (self.clock_guard.is_agreed() && !sojourn_model::injected_bug!(StampsStayAhead))
            .then_some(ahead_max_ms)
    }
}
