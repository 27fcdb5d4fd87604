//! Limits the number of scripts that run concurrently. Each running script occupies a thread, and can use
//! memory up to its limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::{CommandResult, fail_with_reply};

const CONCURRENT_SCRIPTS_PER_NODE_MAX: usize = 8;
/// The maximum number of scripts that one user can run concurrently. It is below the limit per node, so that
/// one user's slow scripts cannot block other users.
const CONCURRENT_SCRIPTS_PER_USER_MAX: usize = 4;
const SCRIPT_SLOT_WAIT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct ScriptConcurrencyLimiter {
    node_wide_permits: Arc<Semaphore>,
    /// The semaphore that limits each user's concurrent scripts, by user name. The map cannot grow without
    /// bound, because only configured users can log in.
    user_semaphores: Mutex<BTreeMap<String, Arc<Semaphore>>>,
}

/// A permit to run one script, which counts against the concurrency limits of the user and the node until it
/// is dropped.
pub(crate) struct ScriptExecutionPermit {
    _user_and_node_permits: [OwnedSemaphorePermit; 2],
}

impl Default for ScriptConcurrencyLimiter {
    fn default() -> Self {
        Self {
            node_wide_permits: Arc::new(Semaphore::new(CONCURRENT_SCRIPTS_PER_NODE_MAX)),
            user_semaphores: Mutex::default(),
        }
    }
}

impl ScriptConcurrencyLimiter {
    pub(crate) fn try_acquire_permit(&self, user: &str) -> Option<ScriptExecutionPermit> {
        let user_permit = self.user_semaphore(user).try_acquire_owned().ok()?;
        Some(ScriptExecutionPermit {
            _user_and_node_permits: [user_permit, self.node_wide_permits.clone().try_acquire_owned().ok()?],
        })
    }

    pub(crate) async fn acquire_permit(&self, user: &str) -> CommandResult<ScriptExecutionPermit> {
        let acquire = async {
            // Acquire the user's permit first, so that a user at the limit does not occupy node slots while
            // waiting.
            let user_permit = self.user_semaphore(user).acquire_owned().await.ok()?;
            Some(ScriptExecutionPermit {
                _user_and_node_permits: [
                    user_permit,
                    self.node_wide_permits.clone().acquire_owned().await.ok()?,
                ],
            })
        };
        match tokio::time::timeout(SCRIPT_SLOT_WAIT_TIMEOUT, acquire).await {
            Ok(Some(slot)) => Ok(slot),
            _ => fail_with_reply("TRYAGAIN too many scripts are running on this node (OVERLOADED)"),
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
