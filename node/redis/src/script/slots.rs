//! Limits the number of scripts that run concurrently. Each running script occupies a thread, and can use
//! memory up to its limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::{CommandResult, error};

const SLOTS_PER_NODE: usize = 8;
/// The maximum number of scripts that one user can run concurrently. It is below the limit per node, so that
/// one user's slow scripts cannot block other users.
const SLOTS_PER_USER: usize = 4;
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct ScriptSlots {
    node_semaphore: Arc<Semaphore>,
    /// The semaphore that limits each user's concurrent scripts, by user name. The map cannot grow without
    /// bound, because only configured users can log in.
    user_semaphores: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

/// A permit to run one script, which counts against the concurrency limits of the user and the node until it
/// is dropped.
pub(crate) struct ScriptSlot {
    _permits: [OwnedSemaphorePermit; 2],
}

impl Default for ScriptSlots {
    fn default() -> Self {
        Self { node_semaphore: Arc::new(Semaphore::new(SLOTS_PER_NODE)), user_semaphores: Mutex::default() }
    }
}

impl ScriptSlots {
    pub(crate) fn try_acquire(&self, user: &str) -> Option<ScriptSlot> {
        let user_permit = self.user_semaphore(user).try_acquire_owned().ok()?;
        Some(ScriptSlot { _permits: [user_permit, self.node_semaphore.clone().try_acquire_owned().ok()?] })
    }

    pub(crate) async fn acquire(&self, user: &str) -> CommandResult<ScriptSlot> {
        let acquire = async {
            // Acquire the user's permit first, so that a user at the limit does not occupy node slots while
            // waiting.
            let user_permit = self.user_semaphore(user).acquire_owned().await.ok()?;
            Some(ScriptSlot {
                _permits: [user_permit, self.node_semaphore.clone().acquire_owned().await.ok()?],
            })
        };
        match tokio::time::timeout(ACQUIRE_TIMEOUT, acquire).await {
            Ok(Some(slot)) => Ok(slot),
            _ => error("TRYAGAIN too many scripts are running on this node (OVERLOADED)"),
        }
    }

    fn user_semaphore(&self, user: &str) -> Arc<Semaphore> {
        self.user_semaphores
            .lock()
            .entry(user.to_owned())
            .or_insert_with(|| Arc::new(Semaphore::new(SLOTS_PER_USER)))
            .clone()
    }
}
