//! Limits the number of scripts that run concurrently. Each running script occupies a thread, and can use
//! memory up to its limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::{Answer, error};

const PER_NODE: usize = 8;
/// The number of scripts that one user can run concurrently. It is below `SLOTS_PER_NODE`, so that one user's
/// slow scripts cannot block other users.
const PER_USER: usize = 4;
const WAIT_MAX: Duration = Duration::from_secs(5);

pub(crate) struct Slots {
    node: Arc<Semaphore>,
    /// One semaphore per user. The map is bounded because only configured users can log in.
    users: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

/// A permit to run one script. Dropping it frees the slot.
pub(crate) struct Slot {
    _permits: [OwnedSemaphorePermit; 2],
}

impl Default for Slots {
    fn default() -> Self {
        Self { node: Arc::new(Semaphore::new(PER_NODE)), users: Mutex::default() }
    }
}

impl Slots {
    pub(crate) fn try_acquire(&self, user: &str) -> Option<Slot> {
        let of_user = self.of(user).try_acquire_owned().ok()?;
        Some(Slot { _permits: [of_user, self.node.clone().try_acquire_owned().ok()?] })
    }

    pub(crate) async fn acquire(&self, user: &str) -> Answer<Slot> {
        let acquire = async {
            // Acquire the user's permit first, so that a user at the limit does not occupy node slots while
            // waiting.
            let of_user = self.of(user).acquire_owned().await.ok()?;
            Some(Slot { _permits: [of_user, self.node.clone().acquire_owned().await.ok()?] })
        };
        match tokio::time::timeout(WAIT_MAX, acquire).await {
            Ok(Some(slot)) => Ok(slot),
            _ => error("TRYAGAIN too many scripts are running on this node (OVERLOADED)"),
        }
    }

    fn of(&self, user: &str) -> Arc<Semaphore> {
        self.users.lock().entry(user.to_owned()).or_insert_with(|| Arc::new(Semaphore::new(PER_USER))).clone()
    }
}
