//! The storage engine, which keeps this node's sessions in memory and on disk.
//!
//! A write changes the record in memory and appends its fragment to the replication log in one step. The next
//! checkpoint writes the record itself to the store. Each partition has one mutex, which is never held across
//! an `await`. See ARCHITECTURE.md.
//!
//! | module | responsibility |
//! |---|---|
//! | `partition` | The in-memory state of one partition (pure). |
//! | `write` | Executes local writes. |
//! | `remote` | Applies log entries and states from other replicas. |
//! | `read` | Reads records, version vectors and the log. |
//! | `feeds` | Streams commits, log entries and keys that need a peer lookup. |
//! | `log` | The replication log, which is also the write-ahead log. |
//! | `local_records` | Stores records in the log that never leave this node. |
//! | `checkpoint` | Writes changed records to the store, and recovers at startup. |
//! | `namespace_usage` | Estimates the number and size of sessions per namespace (pure). |
//! | `health` | Reports whether the engine can serve, and its resource usage. |
//! | `maintenance` | Runs the background workers, and repairs the effects of an old snapshot or a wrong clock. |
//! | `cleanup` | Removes expired sessions, idle sessions and released partitions. |
//! | `purge` | Erases outdated data once it reaches the age limit. |
//! | `disk` | Runs blocking store operations, and handles corrupt records. |

mod backlogs;
mod checkpoint;
mod cleanup;
mod clock;
mod cluster_format;
mod codec;
mod config;
mod digest;
mod disk;
mod error;
mod failures;
pub(crate) mod feeds;
pub(crate) mod health;
mod local_records;
mod log;
pub(crate) mod maintenance;
mod namespace_usage;
mod partition;
mod purge;
mod read;
mod remote;
mod shared;
mod skew;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod trusted_time;
pub(crate) mod write;

use std::sync::Arc;

pub use clock::{ClockError, ClockSkewCheckResult, ClockState};
pub use config::EngineConfig;
pub use digest::PartitionDigest;
pub use error::{EngineError, ReplicaBehindCausalToken};
pub use feeds::{CommitFeed, RecordKeyReceiver, UnreadEntries};
pub use health::stats::EngineStats;
pub use log::{LogEntry, LogPosition};
pub use maintenance::rollback::{DiskHighWaterMark, RollbackAction};
pub use namespace_usage::NamespaceUsage;
pub use read::{LogPage, LogRange, PREFETCH_BATCH_SIZE, Record};
pub use remote::{AppliedEntries, LogGap, RejectedEntry, WritesInPeerRecords};
pub use sojourn_model::command::{
    AttributePrecondition, Changes, Command, Create, NewRedisKeyProperties, RedisKeyAction,
    RedisKeyCreationCause, RedisKeyWrite, Reply, RotateSessionId, SetMemberChanges, TtlChange, Update,
};
pub use sojourn_model::step::{SessionCommandError, StepContext, StepOutput, step};
pub use write::{CommittedWrite, Durability, ExecuteOptions, LoggedWrite};

#[doc(hidden)]
pub use crate::compat::engine::*;

use sojourn_model::session::{Key, Partition};

use shared::EngineShared;

use self::feeds::Feeds;
use self::health::HealthMonitor;
use self::maintenance::Maintenance;

/// Reads, writes and merges this node's sessions. It is shared as `Arc<Engine>`, and dropping the last
/// reference stops the background workers.
pub struct Engine {
    shared: Arc<EngineShared>,
    feeds: Feeds,
    monitor: HealthMonitor,
    maintenance: Maintenance,
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.shared.stop_token.cancel();
    }
}

impl Engine {
    fn new(shared: Arc<EngineShared>) -> Self {
        Self {
            feeds: Feeds { shared: shared.clone() },
            monitor: HealthMonitor { shared: shared.clone() },
            maintenance: Maintenance { shared: shared.clone() },
            shared,
        }
    }

    /// Unstable.
    #[doc(hidden)]
    pub fn feeds(&self) -> &Feeds {
        &self.feeds
    }

    /// Unstable.
    #[doc(hidden)]
    pub fn monitor(&self) -> &HealthMonitor {
        &self.monitor
    }

    /// Unstable.
    #[doc(hidden)]
    pub fn maintenance(&self) -> &Maintenance {
        &self.maintenance
    }

    /// Returns an estimate of the number and size of a namespace's sessions on this node. After startup, the
    /// estimate is incomplete until the periodic sweep has scanned every partition once.
    #[must_use]
    pub fn namespace_usage(&self, namespace: &str) -> NamespaceUsage {
        self.shared.namespace_usage_tracker.lock().usage(namespace)
    }

    /// Returns the namespaces in which [`Self::namespace_usage`] has counted sessions. A namespace whose
    /// sessions were recently created on other nodes may be missing.
    #[must_use]
    pub fn namespaces(&self) -> Vec<String> {
        self.shared.namespace_usage_tracker.lock().namespaces()
    }

    /// Returns the partition that `key` belongs to.
    #[must_use]
    pub fn partition_for_key(&self, key: &Key) -> Partition {
        key.partition(self.shared.config.partition_count)
    }

    /// Returns the configuration that the engine was opened with.
    #[must_use]
    pub fn config(&self) -> &EngineConfig {
        &self.shared.config
    }

    /// Returns a lock-free summary of the global partition, which stores policies and global logouts.
    /// Requests use it to check for a logout or a policy change without reading a record.
    pub fn global_partition_filter(&self) -> &partition::LogoutAndPolicyChangeFilter {
        &self.shared.logout_and_policy_change_filter
    }
}
