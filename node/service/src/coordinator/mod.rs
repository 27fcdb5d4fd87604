//! Runs requests on the sessions that this node stores, independently of the client's protocol.
//!
//! The request service finds the node that stores the session. On that node, the coordinator checks that the
//! session is valid, changes it in the engine, and waits for as many other replicas as the consistency level
//! requires. Each operation is implemented once, as a synchronous [`Attempt`], and a single driver does all
//! the waiting. Other replicas are reached only through [`Replicas`], so the simulator runs the production
//! code.

mod admission;
mod attempt;
mod causal_token;
mod change;
mod checks;
mod commit;
mod confirm;
mod create;
mod deadline;
mod denial;
mod driver;
mod keys;
mod live_session;
mod login_demand;
mod lookup;
mod operation;
mod options;
mod policies;
mod principals;
mod progress;
mod read;
mod receipt;
mod replaced_ids;
mod replicas;
mod revoke;
mod rotate;
mod router;
mod staleness;
mod token_wait;
mod validity;
mod write;

use std::sync::Arc;

use sojourn_base::env::Environment;
use sojourn_base::telemetry::{Counters, Readiness};
use sojourn_config::ApiConfig;
use sojourn_membership::MembershipWatch;
use sojourn_model::session::{DecodeLimits, Key, Partition, ReplicaId, SecretHash, SessionLimits};
use sojourn_replication::Lookups;
use sojourn_storage::engine::Engine;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

pub use attempt::{Attempt, Stop, Wait};
pub use causal_token::CausalToken;
pub use change::{SessionChanges, TouchSession, UpdateSession};
pub use checks::{check_namespace, check_principal, check_reason};
pub use commit::Terms;
pub use create::CreateSession;
pub use deadline::Deadline;
pub use keys::{KeyPolicy, KeyStatus};
pub use live_session::{LiveRecord, LiveSession};
pub use operation::{Call, Operation, Outcome};
pub use options::{ReadOptions, WriteOptions, consistency, durability};
pub use policies::PolicyPage;
pub use principals::{ListedSession, PrincipalName};
pub use progress::Progress;
pub use read::ReadAnswer;
pub use receipt::{Receipt, ReceiptQuery, ReceiptWait};
pub use replicas::Replicas;
pub use revoke::{RevokeSession, Revoked};
pub use rotate::RotateSession;
pub use router::{Place, Router};
pub use staleness::RegionStaleness;
pub use validity::Denial;
pub use write::Written;

use self::principals::Records;

/// The dependencies and settings from which a `Coordinator` is built.
pub struct CoordinatorParts {
    /// The storage engine that stores this node's sessions.
    pub engine: Arc<Engine>,
    /// The interface to the other replicas.
    pub replicas: Arc<dyn Replicas>,
    /// Queries other replicas for sessions that this node does not have.
    pub lookups: Arc<Lookups>,
    /// A live view of the cluster's members and partition layout.
    pub membership: MembershipWatch,
    /// This node's replica ID.
    pub replica: ReplicaId,
    /// The name of this node's region.
    pub region: String,
    /// The clock, random number generator and task spawner.
    pub env: Environment,
    /// The API settings, such as request timeouts and the in-flight limit.
    pub config: ApiConfig,
    /// The session limits that apply unless a namespace's policy overrides them.
    pub limits: SessionLimits,
    /// The counters behind the request metrics.
    pub counters: Arc<Counters>,
    /// Reports whether this node is ready to serve requests.
    pub readiness: Arc<Readiness>,
    /// The secret from which [`Key::global`] derives the keys of principal and policy records.
    pub key_secret: [u8; 32],
    /// Canceled when the node shuts down. Requests that are waiting for other replicas then stop waiting and
    /// respond.
    pub closing: CancellationToken,
}

/// Runs session operations on this node's replicas, and waits for the required durability and consistency.
pub struct Coordinator {
    pub engine: Arc<Engine>,
    replicas: Arc<dyn Replicas>,
    lookups: Arc<Lookups>,
    pub router: Router,
    pub env: Environment,
    pub config: ApiConfig,
    limits: SessionLimits,
    pub decode_limits: DecodeLimits,
    pub counters: Arc<Counters>,
    pub readiness: Arc<Readiness>,
    /// One permit per in-flight request, up to `api.calls_max`.
    slots: Semaphore,
    pub partition_count: u32,
    records: Records,
    closing: CancellationToken,
}

/// The session that a request addresses, and the ID that the client presented for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    /// The session key.
    pub key: Key,
    /// The partition that contains the session.
    pub partition: Partition,
    /// The hash that identifies which of the session's IDs the client presented.
    pub shown: SecretHash,
}

impl Coordinator {
    /// Creates a coordinator from its dependencies.
    #[must_use]
    pub fn new(parts: CoordinatorParts) -> Self {
        let partition_count = parts.membership.borrow().layout.partition_count;
        Self {
            records: Records::new(
                parts.engine.clone(),
                parts.lookups.clone(),
                parts.key_secret,
                parts.limits.clone(),
            ),
            engine: parts.engine,
            replicas: parts.replicas,
            lookups: parts.lookups,
            router: Router::new(parts.membership, parts.replica, parts.region),
            env: parts.env,
            slots: Semaphore::new(parts.config.calls_max),
            config: parts.config,
            limits: parts.limits,
            decode_limits: DecodeLimits::default(),
            counters: parts.counters,
            readiness: parts.readiness,
            partition_count,
            closing: parts.closing,
        }
    }

    /// Returns whether this node serves `partition`, or else which nodes do.
    #[must_use]
    pub fn place(&self, partition: Partition) -> Place {
        self.router.place(partition)
    }

    /// Returns the global partition, which contains principals and policies and is stored on every node.
    fn global(&self) -> Partition {
        Partition::global(self.partition_count)
    }

    /// Returns the target for a session key, for requests that present no session ID.
    pub(crate) fn by_key(&self, key: Key) -> Target {
        Target { key, partition: self.engine.partition(&key), shown: SecretHash::FIRST }
    }
}
