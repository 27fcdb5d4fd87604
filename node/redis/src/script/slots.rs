//! Limits the number of scripts that run concurrently. Each running script occupies a thread, and can use
//! memory up to its limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::{CommandResult, error};

const CONCURRENT_SCRIPTS_PER_NODE_MAX: usize = 8;
/// The maximum number of scripts that one user can run concurrently. It is below the limit per node, so that
/// one user's slow scripts cannot block other users.
const CONCURRENT_SCRIPTS_PER_USER_MAX: usize = 4;
const SCRIPT_SLOT_WAIT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct ScriptConcurrencyLimiter {
    node_semaphore: Arc<Semaphore>,
    /// The semaphore that limits each user's concurrent scripts, by user name. The map cannot grow without
    /// bound, because only configured users can log in.
    user_semaphores: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

/// A permit to run one script, which counts against the concurrency limits of the user and the node until it
/// is dropped.
pub(crate) struct ScriptSlot {
    _user_and_node_permits: [OwnedSemaphorePermit; 2],
}

impl Default for ScriptConcurrencyLimiter {
    fn default() -> Self {
        Self {
            node_semaphore: Arc::new(Semaphore::new(CONCURRENT_SCRIPTS_PER_NODE_MAX)),
            user_semaphores: Mutex::default(),
        }
    }
}

impl ScriptConcurrencyLimiter {
    pub(crate) fn try_acquire_slot(&self, user: &str) -> Option<ScriptSlot> {
        let user_permit = self.user_semaphore(user).try_acquire_owned().ok()?;
        Some(ScriptSlot {
            _user_and_node_permits: [user_permit, self.node_semaphore.clone().try_acquire_owned().ok()?],
        })
    }

    pub(crate) async fn acquire_slot(&self, user: &str) -> CommandResult<ScriptSlot> {
        let acquire = async {
            // Acquire the user's permit first, so that a user at the limit does not occupy node slots while
            // waiting.
            let user_permit = self.user_semaphore(user).acquire_owned().await.ok()?;
            Some(ScriptSlot {
                _user_and_node_permits: [
                    user_permit,
                    self.node_semaphore.clone().acquire_owned().await.ok()?,
                ],
            })
        };
        match tokio::time::timeout(SCRIPT_SLOT_WAIT_TIMEOUT, acquire).await {
            Ok(Some(slot)) => Ok(slot),
            _ => error("TRYAGAIN too many scripts are running on this node (OVERLOADED)"),
        }
    }

    fn user_semaphore(&self, user: &str) -> Arc<Semaphore> {
        self.user_semaphores
            .lock()
            .entry(user.to_owned())
            .or_insert_with(|| Arc::new(Semaphore::new(CONCURRENT_SCRIPTS_PER_USER_MAX)))
            .clone()
    }
}
