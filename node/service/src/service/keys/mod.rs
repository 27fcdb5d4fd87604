//! Serves requests for Redis keys, so that a region behaves like a single Redis server.
//!
//! The front end supplies a *handler*, a function from records to writes, and this module runs it atomically:
//!
//! | module | responsibility |
//! |---|---|
//! | `attempt` | Runs the handler synchronously on one key, or reports what it must wait for. |
//! | `commands`, `command_messages` | Forward a single-key write, for its owner to attempt. |
//! | `transaction` | The slow path: reads or locks the keys at their owners, runs the handler, and commits. |
//! | `ttl_refresh` | Applies a small TTL refresh at any replica. |
//! | `evictions` | Ends the locks of evicted nodes. |
//! | `route`, `wire` | Send an operation to a partition's owner. |
//! | `owner`, `locks` | Run those operations on the owner. |
//! | `write` | Authorizes, applies and acknowledges writes, for both `attempt` and `owner`. |
//! | `accounting` | The metrics and spans of all three paths. |
//! | `record`, `limits`, `name` | The handler's view of a key, the key limits, and the mapping to session IDs. |
//! | `moved_logins` | Carries a login over to a renamed key. |
//! | `forwarding` | Runs commands on a new or drained node, which has no partitions. |
//! | `shards` | Finds the shards that a large collection has left behind. |
//! | `scripts` | Shares the script cache within the region. |
//! | `expiry_copies` | Sends the names of expiring keys to a standby. |
//! | `legacy` | Keys that were stored in data format 5. |
//! | `scan`, `listing`, `statistics`, `maintenance` | Operations on whole databases. |

mod accounting;
mod admission;
mod attempt;
pub(crate) mod command_messages;
pub(crate) mod commands;
mod duplicates;
mod ended_logins;
mod evictions;
pub(crate) mod expiry_copies;
mod forwarding;
mod imported_logins;
mod key_state;
mod late_logins;
mod legacy;
mod limits;
pub(crate) mod listing;
mod locks;
mod maintenance;
mod moved_logins;
mod name;
mod owner;
mod owner_messages;
mod record;
mod route;
mod scan;
pub(crate) mod scripts;
pub(crate) mod settings;
pub(crate) mod shards;
mod statistics;
pub(crate) mod transaction;
mod ttl_refresh;
mod visibility;
mod wire;
mod write;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use sojourn_base::status::{Failure, Reason};
use sojourn_base::telemetry::RequestCounters;
use sojourn_base::transport::LogoutTasks;
use sojourn_model::session::{Key, SessionLimits};
use sojourn_replication::Replication;
use tokio::sync::{Semaphore, watch};

pub use attempt::{RedisFastPathContext, RedisSlowPathReason};
pub(crate) use limits::RedisKeyLimits;
pub(crate) use owner_messages::ScanResult;
pub use record::{
    JSON_MEMBER_ORDER_ATTRIBUTE, KEY_NAME_ATTRIBUTE, KeyRequestContext, LiveRedisKey, REDIS_SET_STORAGE_NAME,
    RedisKeyView, STRING_VALUE_ATTRIBUTE,
};
pub(crate) use scripts::ScriptStore;
pub(crate) use settings::RedisKeySettings;
pub use statistics::KeyCount;
pub use transaction::CommandHandlerOutcome;
pub(crate) use visibility::RecordSummary;
pub use write::UnacknowledgedWrites;

use self::locks::KeyLockTable;
use super::index_secrets::IndexSecrets;
use super::{RequestPermit, SessionIdCipher};
use crate::access::{AccessControl, Caller, Role};
use crate::coordinator::{Deadline, RequestCoordinator};

pub use crate::coordinator::{AttemptError, RedisKeyStatus};
pub use sojourn_storage::engine::PREFETCH_BATCH_SIZE;

#[doc(hidden)]
pub use crate::compat::service_keys::*;

/// For how many of its keys a request contacts other nodes concurrently.
const CONCURRENT_KEYS_MAX: usize = 256;

/// What a Redis request needs from its keys: write access, a lookup in other regions, or locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RedisKeyAccessMode {
    /// Whether the request may write. In each region, only one replica of a partition (its owner) commits
    /// writes.
    pub may_write: bool,
    /// Whether a key that is unknown in this region is looked up in the other regions. Set for read commands.
    pub needs_cross_region_lookup: bool,
    /// Whether to lock the keys before running the command, instead of running it optimistically and retrying
    /// after a conflict. Set for commands that are expensive, should not run twice, or need a key's exact deadline.
    pub needs_locks: bool,
}

/// The dependencies from which a [`RedisKeyService`] is built.
pub(super) struct RedisKeyServiceDependencies {
    pub(super) coordinator: Arc<RequestCoordinator>,
    pub(super) replication: Arc<Replication>,
    pub(super) access_control: Arc<AccessControl>,
    pub(super) id_cipher: SessionIdCipher,
    pub(super) index_secrets: IndexSecrets,
}

/// Serves Redis requests from this node's clients. Also runs the key operations that other nodes send for the
/// partitions that this node owns.
pub struct RedisKeyService {
    coordinator: Arc<RequestCoordinator>,
    replication: Arc<Replication>,
    access_control: Arc<AccessControl>,
    index_secrets: IndexSecrets,
    id_cipher: SessionIdCipher,
    settings: OnceLock<RedisKeySettings>,
    scripts: OnceLock<Arc<dyn ScriptStore>>,
    expiry_standby: OnceLock<Arc<dyn expiry_copies::ExpiryStandby>>,
    command_executor: OnceLock<std::sync::Weak<dyn commands::CommandExecutor>>,
    key_locks: KeyLockTable,
    refresh_pauses: ttl_refresh::RefreshPauses,
    prepared_commits: owner::PreparedCommits,
    unfinalized: transaction::UnfinalizedCommits,
    pub(crate) storage_limits_per_redis_key: Arc<SessionLimits>,
    /// The memory budget that large transactions share for their records. One permit is one byte.
    record_memory_budget: Semaphore,
    /// See [`Self::set_has_admitted_clients`].
    has_admitted_clients: AtomicBool,
    /// The commands that wait for their owners. They have no in-flight slots here.
    forwarded_command_count: AtomicUsize,
    stalled_logouts: LogoutTasks,
}

impl RedisKeyService {
    pub(super) fn new(parts: RedisKeyServiceDependencies) -> Arc<Self> {
        let keys = Arc::new(Self {
            key_locks: KeyLockTable::new(parts.coordinator.env.clock.clone()),
            stalled_logouts: LogoutTasks::new(parts.coordinator.env.spawn.clone()),
            coordinator: parts.coordinator,
            replication: parts.replication,
            id_cipher: parts.id_cipher,
            settings: OnceLock::new(),
            scripts: OnceLock::new(),
            expiry_standby: OnceLock::new(),
            command_executor: OnceLock::new(),
            prepared_commits: Default::default(),
            refresh_pauses: Default::default(),
            unfinalized: Default::default(),
            access_control: parts.access_control,
            index_secrets: parts.index_secrets,
            storage_limits_per_redis_key: Arc::new(limits::storage_limits_per_redis_key()),
            record_memory_budget: Semaphore::new(transaction::LOADED_RECORD_BYTES_MAX),
            has_admitted_clients: AtomicBool::new(false),
            forwarded_command_count: AtomicUsize::new(0),
        });
        keys.replication.set_redis_key_request_handler(&keys);
        keys.replication.set_commit_observer(&keys);
        keys.spawn_maintenance();
        keys.spawn_eviction_watch();
        keys
    }

    /// Unstable. Sets the settings. Only the first call has an effect.
    #[doc(hidden)]
    pub fn configure(&self, settings: RedisKeySettings) {
        self.settings.get_or_init(|| settings);
    }

    /// Unstable. Returns the settings.
    #[doc(hidden)]
    #[inline]
    pub fn settings(&self) -> RedisKeySettings {
        self.settings.get().copied().unwrap_or_default()
    }

    /// Returns the node's access control.
    pub fn access_control(&self) -> &Arc<AccessControl> {
        &self.access_control
    }

    /// Returns an unrestricted `Caller` that represents this process, for work that no client requested.
    pub fn internal_caller(&self) -> Caller {
        self.access_control.internal_caller()
    }

    /// Returns the node's request counters.
    pub fn counters(&self) -> &Arc<RequestCounters> {
        &self.coordinator.counters
    }

    /// Returns the handle to this node's replication subsystem.
    pub fn replication(&self) -> &Arc<Replication> {
        &self.replication
    }

    /// Returns whether this node is ready to serve requests.
    pub fn is_ready(&self) -> bool {
        self.coordinator.wall_clock_ms_if_node_ready().is_ok()
    }

    /// Returns whether so many requests are waiting, for example for the disk or another node, that more
    /// concurrency would not raise the throughput.
    pub fn is_saturated(&self) -> bool {
        const IN_FLIGHT_REQUESTS_AT_SATURATION: usize = 1_024;
        self.waiting_request_count() >= IN_FLIGHT_REQUESTS_AT_SATURATION
            || self.coordinator.engine.monitor().has_disk_backlog()
    }

    /// Unstable. Returns how many requests have started, and wait for the disk or another node.
    #[doc(hidden)]
    pub fn waiting_request_count(&self) -> usize {
        self.coordinator.in_flight_request_count() + self.forwarded_command_count.load(Ordering::Relaxed)
    }

    /// Returns a receiver that is notified when the node becomes ready or stops being ready. It may miss a
    /// jump of the clock, which only [`Self::is_ready`] detects immediately.
    pub fn watch_readiness(&self) -> watch::Receiver<bool> {
        self.coordinator.readiness.watch()
    }

    /// Returns an error if this node can neither serve nor [forward](Self::run_with_forwarding) the current
    /// request.
    pub fn check_ready(&self) -> Result<(), Failure> {
        self.coordinator.check_ready()
    }

    /// Hashes the Redis key `name` to the internal key under which it is stored. The hash uses the same
    /// secret as new session IDs.
    pub fn record_key(&self, namespace: &str, name: &[u8]) -> Key {
        let secret = &self.index_secrets.load().current;
        // Most key names are their own session ID. Avoid `session_id_for_key_name` for these, because its UTF-8
        // validation slows down `GET`.
        match name::is_usable_as_session_id(name) {
            true => Key::derive_from_bytes(secret, namespace, name),
            false => Key::derive(secret, namespace, &name::session_id_for_key_name(name)),
        }
    }

    /// Deletes all Redis keys of a namespace in all regions, with a single write that revokes every session
    /// in it. `permit` names the namespace, and must grant the admin role.
    pub async fn flush_namespace(&self, permit: &RequestPermit<'_>) -> Result<(), Failure> {
        permit.require_role(Role::Admin)?;
        // A drained node cannot forward a flush, which writes to the local copy of the global partition.
        self.coordinator.wall_clock_ms_if_node_ready()?;
        let entry = permit.caller().begin_audit("EndNamespace", permit.namespace())?;
        let mut unacknowledged = UnacknowledgedWrites::default();
        unacknowledged.begin_write(&self.replication.partition_owners_and_leases(self.monotonic_now()));
        let revoke = |deadline| self.coordinator.policies().flush_namespace(permit.namespace(), deadline);
        let result = self.coordinator.run_with_in_flight_slot(None, revoke).await;
        permit.caller().finish_audit(entry, result.as_ref().err().map(|failure| failure.reason().as_str()));
        match result {
            Err(failure) if failure.reason() == Reason::ConsistencyNotReached => {
                self.report_missed_quorum(1)?
            }
            result => drop(result?),
        }
        self.make_reply_wait_for_last_write(self.coordinator.key_in_global_partition(), &mut unacknowledged);
        self.wait_until_acknowledged(unacknowledged).await
    }

    fn default_timeout(&self) -> Duration {
        let config = &self.coordinator.config;
        Duration::from_millis(config.call_timeout_default_ms.min(config.call_timeout_max_ms))
    }

    fn default_deadline(&self) -> Deadline {
        Deadline::after(None, &self.coordinator.config, &*self.coordinator.env.clock)
    }

    fn monotonic_now(&self) -> Duration {
        self.coordinator.env.clock.monotonic()
    }
}
