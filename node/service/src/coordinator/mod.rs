//! Carries out one call at this node, whichever protocol it came by.
//!
//! The request service finds the node that stores the session. There the coordinator checks that the session may be
//! used, changes it in the engine, and waits for as many other replicas as the consistency level requires. Each
//! operation is written once, as a synchronous [`Attempt`]; one driver waits for whatever an attempt asks for. Other
//! replicas are reached only through [`Replicas`], so the simulator runs all of this as shipped.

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

/// What a coordinator is built on.
pub struct CoordinatorParts {
    /// This node's sessions.
    pub engine: Arc<Engine>,
    /// The other replicas.
    pub replicas: Arc<dyn Replicas>,
    /// Asks other replicas about sessions that are not known here.
    pub lookups: Arc<Lookups>,
    /// Which nodes there are, and what they hold.
    pub membership: MembershipWatch,
    /// This node.
    pub replica: ReplicaId,
    /// This node's region.
    pub region: String,
    /// Clock, randomness and tasks.
    pub env: Environment,
    /// Limits of calls.
    pub config: ApiConfig,
    /// What sessions may hold where no policy says otherwise.
    pub limits: SessionLimits,
    /// Where calls are counted.
    pub counters: Arc<Counters>,
    /// Whether calls are taken.
    pub readiness: Arc<Readiness>,
    /// The secret of [`Key::global`].
    pub key_secret: [u8; 32],
    /// Cancelled when the node closes: calls that wait for other replicas are answered with what there is.
    pub closing: CancellationToken,
}

/// Carries out calls at this node.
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
    slots: Semaphore,
    pub partition_count: u32,
    records: Records,
    closing: CancellationToken,
}

/// The session that a call is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target {
    /// The session.
    pub key: Key,
    /// The partition that it is in.
    pub partition: Partition,
    /// Which of its ids the call shows.
    pub shown: SecretHash,
}

impl Coordinator {
    /// Ties the parts together.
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

    /// Where the replicas are that serve a partition.
    #[must_use]
    pub fn place(&self, partition: Partition) -> Place {
        self.router.place(partition)
    }

    /// The partition of principals and policies, which every node holds.
    fn global(&self) -> Partition {
        Partition::global(self.partition_count)
    }

    /// A session by its key, where the caller shows no id.
    pub(crate) fn by_key(&self, key: Key) -> Target {
        Target { key, partition: self.engine.partition(&key), shown: SecretHash::FIRST }
    }
}
