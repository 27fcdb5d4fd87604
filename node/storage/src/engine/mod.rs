//! The engine holds this node's sessions, in memory and on disk.
//!
//! A write changes the record in memory and appends its fragment to the replication log as one
//! step; the record itself goes to the store later, with the next checkpoint. Each partition has
//! one small mutex, which is never held over an `await`. See ARCHITECTURE.md.
//!
//! | part | what it does |
//! |---|---|
//! | `step` | pure: a command on a state gives a new state and a fragment |
//! | `validate` | pure: checks of user input and of replicated state, before anything changes |
//! | `partition` | pure: one partition in memory |
//! | `write` | local writes |
//! | `remote` | what comes from other replicas |
//! | `read` | records, version vectors and the log |
//! | `feeds` | what the rest of the node follows: commits, the log, keys to ask peers about |
//! | `log` | the replication log, which is also the write-ahead log |
//! | `checkpoint` | changed records go to the store; a start reads them and the log back |
//! | `population` | pure: how many sessions live here, and how large they are, by namespace |
//! | `cleanup` | what goes away: expired and idle sessions, released partitions |
//! | `disk` | work on the store, and what to do about damaged records |

mod checkpoint;
mod cleanup;
mod clock;
mod codec;
mod config;
mod currency;
mod digest;
mod disk;
mod error;
mod failures;
mod feeds;
mod log;
mod partition;
mod population;
mod read;
mod remote;
mod shared;
mod stats;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod workers;
mod write;

use std::sync::Arc;

pub use checkpoint::rollback::{DiskMark, Rollback};
pub use clock::{ClockError, ClockState, ClockVerdict};
pub use config::EngineConfig;
pub use digest::PartitionDigest;
pub use error::{EngineError, NotYet};
pub use feeds::{Beyond, CommitFeed, KeyFeed};
pub use log::{LogEntry, LogPlace};
pub use population::Tally;
pub use read::PREFETCH_CALLS;
pub use read::{LogPage, LogRange, Record};
pub use remote::{Applied, Covered, Gap, Refused};
pub use sojourn_model::command::{
    Changes, Command, Create, Expectation, KeyAction, KeyBirth, KeyWrite, Reply, Rotate, SetChange,
    Succession, TtlChange, Update,
};
pub use sojourn_model::step::{Step, StepContext, StepError, step};
pub use stats::EngineStats;
pub use write::Logged;
pub use write::{Committed, Durability, ExecuteOptions};

use sojourn_model::session::{Key, Partition};

use shared::Shared;

/// Holds this node's sessions. Shared as `Arc<Engine>`; dropping the last one ends its workers.
pub struct Engine {
    shared: Arc<Shared>,
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.shared.stop.cancel();
    }
}

impl Engine {
    /// About what lives here of a namespace. After a start it is counted anew, in the time of a sweep.
    #[must_use]
    pub fn tally_of(&self, namespace: &str) -> Tally {
        self.shared.population.lock().of(namespace)
    }

    /// The namespaces that [`Self::tally_of`] has counted sessions in. Recent ones of other nodes may be missing.
    #[must_use]
    pub fn namespaces(&self) -> Vec<String> {
        self.shared.population.lock().namespaces()
    }

    /// The partition of a key.
    #[must_use]
    pub fn partition(&self, key: &Key) -> Partition {
        key.partition(self.shared.config.partition_count)
    }

    /// The configuration in force.
    #[must_use]
    pub fn config(&self) -> &EngineConfig {
        &self.shared.config
    }

    /// Spares most calls the records of the global partition.
    pub fn global_filter(&self) -> &partition::GlobalFilter {
        &self.shared.global_filter
    }
}
