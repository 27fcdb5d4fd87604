//! Adapters for released types, and deprecated names. The crate root re-exports them.

#![allow(deprecated, reason = "deprecated items refer to each other")]

use std::sync::Arc;

use sojourn_base::env::Environment;
use sojourn_base::security::{NodeTls, SessionIdKeys};
use sojourn_base::telemetry::{LoggingHandle, Readiness, RequestCounters};
use sojourn_config::Config;
use sojourn_membership::{MembershipHandle, MembershipWatch};
use sojourn_model::session::ReplicaId;
use sojourn_model::tokens::TokenIssuer;
use sojourn_replication::{ForwardHandler, Replication};
use sojourn_service::access::AccessControl;
use sojourn_storage::engine::Engine;
use sojourn_storage::store::Store;
use tonic::service::Routes;

use crate::services::GrpcApiInputs;
use crate::{GrpcApi, Metrics, StreamShutdown, TokenEndpointError};

#[doc(hidden)]
pub use sojourn_replication::Broadcast;

/// The dependencies for constructing an `Api`.
pub struct ApiDependencies<'a> {
    /// The storage engine, which stores this node's sessions.
    pub engine: Arc<Engine>,
    /// The replication layer, for communicating with other replicas.
    pub replication: Arc<Replication>,
    /// A watch on the cluster membership and the partition layout.
    pub membership: MembershipWatch,
    /// The handle for proposing membership changes.
    pub members: MembershipHandle,
    /// This node's replica ID.
    pub replica: ReplicaId,
    /// The on-disk store. The API uses it only to report disk usage and compactions.
    pub store: Arc<dyn Store>,
    /// The clock, randomness, network and task spawner, all of which the simulator replaces.
    pub env: Environment,
    /// The counters for request metrics.
    pub counters: Arc<RequestCounters>,
    /// The flag that says whether the node accepts requests. The API only reads it.
    pub readiness: Arc<Readiness>,
    /// The node's health check result, which the gRPC health service keeps up to date. It is true while the
    /// node accepts requests, has no fault and is in sync with its region.
    pub serving: Arc<Readiness>,
    /// The signals that close streams during shutdown.
    pub endings: StreamShutdown,
    /// The secret with which [`sojourn_model::session::Key::derive_for_cluster_wide_record`] derives the storage keys of records that
    /// every node stores, such as policies. The secret is derived from the cluster key.
    pub key_secret: [u8; 32],
    /// The keys that are used to hash session IDs.
    pub id_keys: SessionIdKeys,
    /// The node's TLS configuration, for reporting when its certificate expires.
    pub tls: NodeTls,
    /// The node's configuration, which provides the request limits.
    pub config: &'a Config,
    /// The handle for changing the log filter at runtime, or `None` if the process has not set up Sojourn's
    /// logging.
    pub logs: Option<Arc<LoggingHandle>>,
    /// The number of CPU cores available to the process, or 0 if unknown.
    pub cores: u32,
    /// The access control state, which authorizes clients.
    pub access: Arc<AccessControl>,
    /// The signer and verifier of access tokens.
    pub tokens: Arc<TokenIssuer>,
}

impl GrpcApi {
    /// Creates the node's gRPC API.
    #[must_use]
    pub fn new(parts: ApiDependencies<'_>) -> Self {
        Self::from_inputs(GrpcApiInputs {
            config: &parts.config.into(),
            engine: parts.engine,
            replication: parts.replication,
            membership: parts.membership,
            members: parts.members,
            replica: parts.replica,
            store: parts.store,
            env: parts.env,
            counters: parts.counters,
            readiness: parts.readiness,
            serving: parts.serving,
            endings: parts.endings,
            key_secret: parts.key_secret,
            id_keys: &parts.id_keys,
            tls: parts.tls,
            logs: parts.logs,
            cores: parts.cores,
            access: parts.access,
            tokens: parts.tokens,
        })
    }
}

#[deprecated(note = "renamed to `GrpcApi`")]
#[doc(hidden)]
pub type Api = GrpcApi;

#[deprecated(note = "renamed to `ApiDependencies`")]
#[doc(hidden)]
pub type ApiParts<'a> = ApiDependencies<'a>;

#[deprecated(note = "renamed to `StreamShutdown`")]
#[doc(hidden)]
pub type Endings = StreamShutdown;

#[deprecated(note = "renamed to `TokenEndpointError`")]
#[doc(hidden)]
pub type Unanswered = TokenEndpointError;

impl GrpcApi {
    #[deprecated(note = "renamed to `forwarded_request_handler`")]
    #[doc(hidden)]
    pub fn forwarded(&self) -> Arc<dyn ForwardHandler> {
        self.forwarded_request_handler()
    }

    #[deprecated(note = "renamed to `wait_until_idle`")]
    #[doc(hidden)]
    pub async fn idle(&self) {
        self.wait_until_idle().await
    }

    #[deprecated(note = "renamed to `console_routes`")]
    #[doc(hidden)]
    pub fn operations(&self) -> Routes {
        self.console_routes()
    }

    #[deprecated(note = "renamed to `wait_for_streams_to_close`")]
    #[doc(hidden)]
    pub async fn streams_ended(&self) {
        self.wait_for_streams_to_close().await
    }
}

impl Metrics {
    #[deprecated(note = "renamed to `render_text`")]
    #[doc(hidden)]
    pub async fn text(&self) -> Result<String, std::fmt::Error> {
        self.render_text().await
    }
}
