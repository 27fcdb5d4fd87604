//! Runs requests on the sessions that this node stores, independently of the client's protocol.
//!
//! The request service finds the node that stores the session. On that node, the coordinator checks that the
//! session is valid, changes it in the engine, and waits for as many other replicas as the consistency level
//! requires. Each operation is implemented once, as a synchronous [`AttemptResult`], and a single driver does all
//! the waiting. Other replicas are reached only through [`ReplicaClient`], so the simulator runs the
//! production code.
//!
//! Work that spans sessions belongs to `Endings`, `Principals`, `Erasures` and `Policies`. They borrow the coordinator,
//! because each of them both reads sessions and is consulted when a session is read.

mod access_rules;
mod admission;
mod adoption;
mod attempt;
mod causal_token;
mod commit;
mod confirm;
mod create;
mod deadline;
mod denial;
mod driver;
mod end_reasons;
pub(crate) mod endings;
pub(crate) mod erasure;
mod execute;
mod forwarding;
pub(crate) mod global_records;
mod inspect;
mod keys;
mod last_backup;
mod live_session;
mod login_requirements;
mod lookup;
mod operation;
mod options;
mod pending;
pub(crate) mod policies;
pub(crate) mod principals;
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
mod unverified_revoke;
mod update;
mod validation;
mod validity;
mod verdict;
mod write;
mod write_plan;

use std::sync::{Arc, OnceLock};

use sojourn_base::env::Environment;
use sojourn_base::telemetry::{Readiness, RequestCounters};
use sojourn_config::ApiConfig;
use sojourn_membership::MembershipWatch;
use sojourn_model::session::{DecodeLimits, Key, Partition, ReplicaId, SessionIdSecretHash, SessionLimits};
use sojourn_replication::RemoteSessionLookupService;
use sojourn_storage::engine::Engine;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

pub(crate) use self::endings::{EndedKeyListener, RedisLoginId};
pub(crate) use admission::RequestPriority;
pub(crate) use adoption::Adoption;
pub use attempt::{AttemptError, AttemptResult, WaitReason};
pub use causal_token::CausalToken;
pub use deadline::Deadline;
#[doc(hidden)]
pub use end_reasons::is_reason_of_indirect_logout;
pub use execute::OperationOutcome;
pub(crate) use forwarding::{Forwarding, RemoteRecordReader, with_forwarding};
pub use keys::{RedisKeyPolicy, RedisKeyStatus};
pub use live_session::{LiveSession, LiveSessionRecord};
pub use operation::CreateSessionRequest;
pub use operation::RevokeSessionRequest;
pub use operation::RotateSessionRequest;
pub use operation::{RequestContext, SessionOperation};
pub use operation::{RevocationReceipt, RevocationReceiptQuery, RevocationWaitOptions};
pub use operation::{SessionChanges, TouchSessionRequest, UpdateSessionRequest};
pub use options::ResolvedWriteOptions;
pub use options::{ReadOptions, WriteOptions, consistency_from_number, durability_from_number};
pub use policies::PolicyPage;
pub(crate) use principals::{
    DisplacedSessions, LoginState, device_name, is_left_by_logout, is_logged_out_remainder,
};
pub use principals::{ListedSession, LogoutToken, PrincipalName};
pub use progress::ResumableRequestState;
pub use read::ReadResult;
pub use replicas::ReplicaClient;
pub use revoke::RevokeResult;
pub use router::{PartitionLocation, Router};
pub use staleness::RegionStaleness;
pub use validation::{check_namespace, check_principal, check_revocation_reason};
pub use verdict::DenialReason;
pub use write::WriteResult;
#[doc(hidden)]
pub use {inspect::TokenSubject, principals::GlobalLogoutOutcome};

#[doc(hidden)]
pub use crate::compat::coordinator::*;

use self::erasure::ErasureTracker;
use self::principals::PrincipalAndPolicyReader;
use crate::admission::{AdmissionGate, GrowthGuard};

/// The dependencies and settings from which a `Coordinator` is built.
pub struct CoordinatorDependencies {
    /// The storage engine that stores this node's sessions.
    pub engine: Arc<Engine>,
    /// The client for waiting on other replicas and fetching records from them.
    pub replicas: Arc<dyn ReplicaClient>,
    /// Queries other replicas for sessions that this node does not have.
    pub lookups: Arc<RemoteSessionLookupService>,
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
    /// The node's counts of reads, writes and errors, and its latency histograms, which are exported as
    /// metrics.
    pub counters: Arc<RequestCounters>,
    /// Reports whether this node is ready to serve requests.
    pub readiness: Arc<Readiness>,
    /// The secret from which [`Key::derive_for_cluster_wide_record`] derives the keys of principal and policy records.
    pub key_secret: [u8; 32],
    /// Canceled when the node shuts down. Requests that are waiting for other replicas then stop waiting and
    /// respond.
    pub closing: CancellationToken,
}

/// Runs session operations on this node's replicas, and waits for the required durability and consistency.
pub struct RequestCoordinator {
    /// The storage engine of this node.
    pub engine: Arc<Engine>,
    replica_client: Arc<dyn ReplicaClient>,
    replica_lookup_service: Arc<RemoteSessionLookupService>,
    /// Maps partitions to their replicas.
    pub router: Router,
    /// The clock, random number generator and task spawner.
    pub env: Environment,
    /// The API settings, such as request timeouts and the in-flight limit.
    pub config: ApiConfig,
    session_limits: SessionLimits,
    /// The maximum size and item count of a record that this node will decode. They bound the memory that
    /// decoding uses.
    pub decode_limits: DecodeLimits,
    /// The node's counts of reads, writes and errors, and its latency histograms, which are exported as
    /// metrics.
    pub counters: Arc<RequestCounters>,
    /// Reports whether this node is ready to serve requests.
    pub readiness: Arc<Readiness>,
    /// Unstable.
    #[doc(hidden)]
    pub gate: Arc<AdmissionGate>,
    /// Unstable.
    #[doc(hidden)]
    pub growth: GrowthGuard,
    /// One permit per in-flight request, up to `api.calls_max`.
    in_flight_request_permits: Semaphore,
    /// The permits that logouts use once `in_flight_request_permits` has none left.
    logout_permits: Semaphore,
    /// The number of partitions in the cluster.
    pub partition_count: u32,
    principals_and_policies: PrincipalAndPolicyReader,
    erasure_tracker: ErasureTracker,
    login_clock: principals::LoginClock,
    pub(crate) ended_key_listener: OnceLock<EndedKeyListener>,
    pub(crate) shutdown_token: CancellationToken,
}

/// The session that a request addresses, and the ID that the client presented for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestedSession {
    /// The key under which the session is stored, which is a hash of its namespace and ID.
    pub key: Key,
    /// The partition that contains the session.
    pub partition: Partition,
    /// The hash of the secret suffix of the session ID that the client presented. It tells the session's old
    /// and new IDs apart, because each ID rotation generates a new suffix. `SessionIdSecretHash::FOR_UNROTATED_ID` stands
    /// for the ID that the session was created with.
    pub shown: SessionIdSecretHash,
}

impl RequestCoordinator {
    /// Creates the request coordinator. It reads the cluster's partition count from the current membership.
    #[must_use]
    pub fn new(parts: CoordinatorDependencies) -> Self {
        let partition_count = parts.membership.borrow().layout.partition_count;
        Self {
            principals_and_policies: PrincipalAndPolicyReader::new(
                parts.engine.clone(),
                parts.lookups.clone(),
                parts.key_secret,
                parts.limits.clone(),
                parts.region.clone(),
            ),
            erasure_tracker: ErasureTracker::new(&parts.key_secret),
            login_clock: principals::LoginClock::default(),
            ended_key_listener: OnceLock::new(),
            engine: parts.engine,
            replica_client: parts.replicas,
            replica_lookup_service: parts.lookups,
            router: Router::new(parts.membership, parts.replica, parts.region),
            gate: AdmissionGate::new(parts.env.clone()),
            growth: GrowthGuard::new(parts.env.clock.clone()),
            env: parts.env,
            in_flight_request_permits: Semaphore::new(parts.config.calls_max),
            logout_permits: Semaphore::new(admission::LOGOUT_SLOT_COUNT as usize),
            config: parts.config,
            session_limits: parts.limits,
            decode_limits: DecodeLimits::default(),
            counters: parts.counters,
            readiness: parts.readiness,
            partition_count,
            shutdown_token: parts.closing,
        }
    }

    /// Returns whether this node serves `partition`, and if not, which nodes do.
    #[must_use]
    pub fn locate_partition(&self, partition: Partition) -> PartitionLocation {
        self.router.locate_partition(partition)
    }

    /// Returns the global partition, which contains principals and policies and is stored on every node.
    fn policy_and_principal_partition(&self) -> Partition {
        Partition::global(self.partition_count)
    }

    /// For the operations that take a key, but depend only on its partition.
    pub(crate) fn key_in_global_partition(&self) -> Key {
        self.principals_and_policies.last_backup_key
    }

    pub(crate) fn default_deadline(&self) -> Deadline {
        Deadline::after(None, &self.config, &*self.env.clock)
    }

    pub(crate) fn spawn_until_shutdown(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let task = self.shutdown_token.clone().run_until_cancelled_owned(task);
        self.env.spawn.spawn(
            name,
            Box::pin(async move {
                task.await;
            }),
        );
    }

    /// Builds a `SessionTarget` from a session key, for requests that do not include a session ID.
    pub(crate) fn session_target_from_key(&self, key: Key) -> RequestedSession {
        RequestedSession {
            key,
            partition: self.engine.partition_for_key(&key),
            shown: SessionIdSecretHash::FOR_UNROTATED_ID,
        }
    }
}
