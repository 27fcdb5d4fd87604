//! Requests about Redis keys. A region serves them like one server.
//!
//! The front end supplies a function from records to writes, and this module runs it atomically:
//!
//! | part | job |
//! |---|---|
//! | `attempt` | runs it synchronously on one key, or reports what it must wait for |
//! | `transaction` | does the waiting: reads or locks the keys at their owners, runs it, and commits |
//! | `route`, `wire` | get an operation to the owner of a partition |
//! | `owner`, `locks` | the owner's side of those operations |
//! | `write` | authorizes, applies and acknowledges writes, for both `attempt` and `owner` |
//! | `record`, `limits`, `name` | what the function sees of a key |
//! | `format`, `legacy` | data and nodes of the last release |
//! | `scan`, `census`, `upkeep` | whole databases |

mod attempt;
mod census;
mod format;
mod legacy;
mod limits;
mod locks;
mod name;
mod owner;
mod record;
mod route;
mod scan;
mod transaction;
mod upkeep;
mod wire;
mod write;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use sojourn_base::status::{Failure, Reason};
use sojourn_base::telemetry::Counters;
use sojourn_model::session::{Key, SessionLimits};
use sojourn_replication::Replication;
use tokio::sync::Semaphore;

pub use attempt::{Batch, Wait};
pub use census::KeyCount;
pub(crate) use limits::KeyLimits;
pub use record::{Context, KEY, LiveKey, MEMBERS, Opened, SET, VALUE};
pub(crate) use scan::Scanned;
pub use transaction::Decision;
pub use write::Unacknowledged;

use self::locks::Locks;
use super::target::IdSecrets;
use super::{IdSeal, Permit};
use crate::access::{Access, Caller, Role};
use crate::coordinator::{Coordinator, Deadline, ReceiptWait, WriteOptions};

pub use crate::coordinator::{KeyStatus, Stop};
pub use sojourn_storage::engine::PREFETCH_CALLS;

/// How a request uses its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyAccess {
    /// It may write, so it runs at the owner.
    pub writes: bool,
    /// It is a read command, so a key that this region does not know is looked up in the others.
    pub looks_up: bool,
    /// It is expensive or should not be repeated, so its keys are locked before it runs.
    pub locks_first: bool,
}

/// What [`Keys`] is built on.
pub(super) struct KeysParts {
    pub(super) coordinator: Arc<Coordinator>,
    pub(super) replication: Arc<Replication>,
    pub(super) access: Arc<Access>,
    /// The secret of [`Key::global`].
    pub(super) key_secret: [u8; 32],
    pub(super) id_secrets: IdSecrets,
    pub(super) id_seal: IdSeal,
}

/// Serves Redis keys for the clients of this node, and as the owner of partitions for the other nodes.
pub struct Keys {
    coordinator: Arc<Coordinator>,
    replication: Arc<Replication>,
    access: Arc<Access>,
    id_secrets: IdSecrets,
    id_seal: IdSeal,
    locks: Locks,
    /// See `format`.
    format_marker: Key,
    has_generations: AtomicBool,
    record_limits: Arc<SessionLimits>,
    /// Bytes of records that large transactions may hold.
    record_memory: Semaphore,
}

impl Keys {
    pub(super) fn new(parts: KeysParts) -> Arc<Self> {
        let keys = Arc::new(Self {
            id_seal: parts.id_seal,
            locks: Locks::new(parts.coordinator.env.clock.clone()),
            coordinator: parts.coordinator,
            replication: parts.replication,
            access: parts.access,
            id_secrets: parts.id_secrets,
            format_marker: format::marker(&parts.key_secret),
            has_generations: AtomicBool::new(false),
            record_limits: Arc::new(limits::of_records()),
            record_memory: Semaphore::new(transaction::RECORD_BYTES_MAX),
        });
        keys.replication.set_key_handler(&keys);
        keys.start_upkeep();
        keys
    }

    pub fn access(&self) -> &Arc<Access> {
        &self.access
    }

    /// This process, for work that no client has asked for.
    pub fn internal_caller(&self) -> Caller {
        self.access.caller(None)
    }

    pub fn counters(&self) -> &Arc<Counters> {
        &self.coordinator.counters
    }

    pub fn replication(&self) -> &Arc<Replication> {
        &self.replication
    }

    /// Fails while this node does not serve requests.
    pub fn check_ready(&self) -> Result<(), Failure> {
        self.coordinator.refuse_if_unready()
    }

    /// The record key under which a new Redis key is stored.
    pub fn locate(&self, namespace: &str, name: &[u8]) -> Key {
        let secret = &self.id_secrets.current;
        // Most keys are their own ID. `first_id` would also validate them as UTF-8, which slows down `GET`.
        match name::is_own_id(name) {
            true => Key::derive_from_bytes(secret, namespace, name),
            false => Key::derive(secret, namespace, &name::first_id(name)),
        }
    }

    /// Ends all keys of a namespace in all regions.
    pub async fn flush(&self, permit: &Permit<'_>) -> Result<(), Failure> {
        permit.require(Role::Admin)?;
        let entry = permit.caller().begin("EndNamespace", permit.namespace())?;
        let end = |deadline| {
            let options = WriteOptions::default();
            self.coordinator.end_namespace(permit.namespace(), options, ReceiptWait::default(), deadline)
        };
        let ended = self.coordinator.admitted(None, end).await;
        permit.caller().ended(entry, ended.as_ref().err().map(|failure| failure.reason().as_str()));
        match ended {
            // It is applied and keeps spreading. A Redis client knows nothing between success and failure.
            Err(failure) if failure.reason() == Reason::ConsistencyNotReached => Ok(()),
            ended => ended.map(drop),
        }
    }

    fn deadline(&self) -> Deadline {
        Deadline::after(None, &self.coordinator.config, &*self.coordinator.env.clock)
    }

    fn now(&self) -> std::time::Duration {
        self.coordinator.env.clock.monotonic()
    }
}
