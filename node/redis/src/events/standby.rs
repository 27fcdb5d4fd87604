//! The state of both ends of an expiry queue's copy: the sender and its standby.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_base::env::Clock;
use sojourn_model::session::ReplicaId;
use sojourn_service::internal::{ExpiryStandby, ExpiryUpdate};

use super::queue_copies::QueueCopies;

/// Receives the updates of the neighbors whose standby this node is.
pub(crate) struct Standby {
    pub(super) copies: Mutex<QueueCopies>,
    clock: Arc<dyn Clock>,
}

impl Standby {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { copies: Mutex::default(), clock }
    }
}

impl ExpiryStandby for Standby {
    fn update_copy(&self, update: ExpiryUpdate) -> bool {
        self.copies.lock().apply(update, self.clock.monotonic())
    }
}

/// The copy of this node's queue.
pub(super) struct OutgoingCopy {
    pub(super) standby: ReplicaId,
    /// Its changes are kept for a retry until the standby has applied them.
    pub(super) next_update: ExpiryUpdate,
    pub(super) updated_at: Duration,
}
