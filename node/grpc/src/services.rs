//! Builds the gRPC services that a node offers to clients and operators.

use std::sync::Arc;

use sojourn_base::env::Environment;
use sojourn_base::security::{NodeTls, PasswordStore, SessionIdKeys};
use sojourn_base::telemetry::{LoggingHandle, Readiness, RequestCounters, TraceSampler};
use sojourn_base::transport::{LogoutTasks, PeerChannels};
use sojourn_config::internal::Settings;
use sojourn_membership::{MembershipHandle, MembershipWatch};
use sojourn_model::session::ReplicaId;
use sojourn_model::tokens::TokenIssuer;
use sojourn_proto::access::v1::access_service_server::AccessServiceServer;
use sojourn_proto::cluster::v1::cluster_service_server::ClusterServiceServer;
use sojourn_proto::cluster::v1::region_service_server::RegionServiceServer;
use sojourn_proto::cluster::v1::upgrade_service_server::UpgradeServiceServer;
use sojourn_proto::directory::v1::adoption_service_server::{self, AdoptionServiceServer};
use sojourn_proto::directory::v1::directory_service_server::DirectoryServiceServer;
use sojourn_proto::directory::v1::erasure_service_server::{self, ErasureServiceServer};
use sojourn_proto::export::v1::backup_service_server::BackupServiceServer;
use sojourn_proto::export::v1::export_service_server::ExportServiceServer;
use sojourn_proto::feed::v1::explain_service_server::ExplainServiceServer;
use sojourn_proto::feed::v1::feed_service_server::FeedServiceServer;
use sojourn_proto::replication::v1::settings_service_server::{SettingsService, SettingsServiceServer};
use sojourn_proto::token::v1::token_service_server::TokenServiceServer;
use sojourn_replication::{ForwardHandler, RemoteSessionLookupService, Replication};
use sojourn_service::access::AccessControl;
use sojourn_service::coordinator::{CoordinatorDependencies, RequestCoordinator};
use sojourn_service::internal::readiness::{ReadinessMonitor, Verdict};
use sojourn_service::internal::{AccessRuleService, ChangeFeedService, RecordExportService};
use sojourn_service::service::SessionRequestService;
use sojourn_service::service::tokens::{AccessTokenService, HttpOperations, TokenEndpoints};
use sojourn_storage::engine::Engine;
use sojourn_storage::store::Store;
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;

use super::access_service::AccessServiceImpl;
use super::backup_service::BackupServiceImpl;
use super::caller::mark_as_internal;
use super::cluster_service::ClusterServiceImpl;
use super::directory::{AdoptionServiceImpl, DirectoryServiceImpl, ErasureServiceImpl};
use super::explain::ExplainServiceImpl;
use super::export_service::ExportServiceImpl;
use super::feed_service::FeedServiceImpl;
use super::forwarded::ForwardedRequestHandler;
use super::handler::RequestHandler;
use super::health;
use super::key_status::{KeyReporter, KeyUsers};
use super::metrics::Metrics;
use super::pipeline::PipelinedSessionServer;
use super::region_service::RegionServiceImpl;
use super::session_service::SessionServiceImpl;
use super::settings::{SettingsMonitor, SettingsServiceImpl, follow_peers};
use super::stream_shutdown::StreamShutdown;
use super::token_service::TokenServiceImpl;
use super::upgrade_service::UpgradeServiceImpl;

/// The gRPC services that a client can reach with an API key, except for the erasure service.
pub const APPLICATION_SERVICES: [&str; 3] = [
    sojourn_proto::session::v1::session_service_server::SERVICE_NAME,
    sojourn_proto::directory::v1::directory_service_server::SERVICE_NAME,
    sojourn_proto::token::v1::token_service_server::SERVICE_NAME,
];

/// All services of the HTTP port. The length of [`APPLICATION_SERVICES`] is part of its released type.
pub const HTTP_PORT_SERVICES: &[&str] = {
    let [sessions, directory, tokens] = APPLICATION_SERVICES;
    &[
        sessions,
        directory,
        erasure_service_server::SERVICE_NAME,
        adoption_service_server::SERVICE_NAME,
        tokens,
    ]
};

/// The dependencies for constructing an `Api`.
pub struct GrpcApiInputs<'a> {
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
    pub id_keys: &'a SessionIdKeys,
    /// The node's TLS configuration, for reporting when its certificate expires.
    pub tls: NodeTls,
    /// The node's configuration, which provides the request limits.
    pub config: &'a Settings,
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

/// A node's gRPC API, from which its services, metrics and token endpoints are created.
pub struct GrpcApi {
    handler: Arc<RequestHandler>,
    membership_handle: MembershipHandle,
    disk_store: Arc<dyn Store>,
    stream_shutdown: StreamShutdown,
    tls: NodeTls,
    log_filter_handle: Option<Arc<LoggingHandle>>,
    access_rules: Arc<AccessRuleService>,
    feed: Arc<ChangeFeedService>,
    exports: Arc<RecordExportService>,
    tokens: AccessTokenService,
    key_reporter: Arc<KeyReporter>,
}

impl GrpcApi {
    /// Unstable. Creates the node's gRPC API from `parts`, including the request handler that all of its services
    /// share.
    #[must_use]
    #[doc(hidden)]
    pub fn from_inputs(parts: GrpcApiInputs<'_>) -> Self {
        let lookups = RemoteSessionLookupService::new(
            parts.engine.clone(),
            parts.replication.clone(),
            parts.membership.clone(),
            parts.env.clone(),
            parts.config.api.lookups_per_second_max,
        );
        let coordinator = RequestCoordinator::new(CoordinatorDependencies {
            engine: parts.engine,
            replicas: parts.replication.clone(),
            lookups,
            membership: parts.membership,
            replica: parts.replica,
            region: parts.config.node.region.clone(),
            env: parts.env,
            config: parts.config.api.released.clone(),
            limits: parts.config.session.clone(),
            counters: parts.counters,
            readiness: parts.readiness,
            key_secret: parts.key_secret,
            closing: parts.endings.closing.clone(),
        });
        let coordinator = Arc::new(coordinator);
        let service = SessionRequestService::new(
            coordinator.clone(),
            parts.replication.clone(),
            parts.access.clone(),
            &parts.key_secret,
            parts.id_keys,
        );
        let service = Arc::new(service);
        let access_rules = AccessRuleService::start(
            service.clone(),
            parts.access.clone(),
            parts.tls.clone(),
            &parts.key_secret,
        );
        let readiness = ReadinessMonitor::start(
            coordinator.clone(),
            parts.replication.clone(),
            parts.access.clone(),
            parts.tls.clone(),
            parts.endings.stopping.clone(),
            parts.serving,
        );
        let handler = Arc::new(RequestHandler {
            readiness,
            settings: Arc::default(),
            request_service: service.clone(),
            pipeline_logouts: LogoutTasks::new(coordinator.env.spawn.clone()),
            coordinator,
            replication: parts.replication,
            message_bytes_max: parts.config.transport.message_bytes_max,
            trace_sampler: TraceSampler::new(&parts.config.telemetry),
            cpu_cores: parts.cores,
            cluster_record: parts.members.watch_cluster_record(),
            configured_minority: parts.config.replication.minority,
            access_control: parts.access,
        });
        let tokens = AccessTokenService::new(service.clone(), parts.tokens);
        Self {
            handler,
            membership_handle: parts.members.clone(),
            disk_store: parts.store,
            stream_shutdown: parts.endings,
            tls: parts.tls,
            log_filter_handle: parts.logs,
            access_rules,
            feed: Arc::new(ChangeFeedService::new(service.clone())),
            exports: Arc::new(RecordExportService::new(service, parts.members, &parts.key_secret)),
            key_reporter: Arc::new(KeyReporter::new(&parts.config.keys, parts.id_keys, tokens.clone())),
            tokens,
        }
    }

    /// Unstable. Returns the handle through which the API gets rotated keys.
    #[doc(hidden)]
    #[must_use]
    pub fn key_users(&self) -> KeyUsers {
        KeyUsers { service: self.handler.request_service.clone(), reporter: self.key_reporter.clone() }
    }

    /// Unstable. Returns a receiver of the node's readiness verdict.
    #[doc(hidden)]
    #[must_use]
    pub fn watch_verdict(&self) -> watch::Receiver<Verdict> {
        self.handler.readiness.watch()
    }

    /// Unstable. Starts to compare security settings with the peers. Publish this node's settings to the result.
    #[doc(hidden)]
    #[must_use]
    pub fn start_settings_monitor(&self, channels: Arc<dyn PeerChannels>) -> Arc<SettingsMonitor> {
        let follow = follow_peers(self.handler.clone(), channels);
        self.handler.coordinator.env.spawn.spawn_worker_until(
            "api.settings",
            &self.stream_shutdown.stopping,
            follow,
        );
        self.handler.settings.clone()
    }

    /// Unstable. Returns the service from which peers get the digests of this node's security settings.
    #[doc(hidden)]
    #[must_use]
    pub fn settings_service(&self) -> SettingsServiceServer<impl SettingsService + use<>> {
        let shutdown_token = self.stream_shutdown.stopping.clone();
        SettingsServiceServer::new(SettingsServiceImpl { handler: self.handler.clone(), shutdown_token })
    }

    /// Waits until no request is in flight. Call this after marking the node not ready, so that new requests
    /// are rejected.
    pub async fn wait_until_idle(&self) {
        self.handler.coordinator.wait_until_idle().await;
    }

    /// Waits until all `Pipeline` request streams have closed. The streams start to close when the node
    /// begins to shut down.
    pub async fn wait_for_streams_to_close(&self) {
        self.stream_shutdown.wait_for_streams().await;
    }

    /// Returns the source of the node's Prometheus metrics.
    #[must_use]
    pub fn metrics(&self) -> Metrics {
        let handler = self.handler.clone();
        let disk_store = self.disk_store.clone();
        let tls = self.tls.clone();
        Metrics { handler, disk_store, tls }
    }

    /// Returns the request service, which the gRPC and Redis front ends share.
    #[must_use]
    pub fn request_service(&self) -> &Arc<SessionRequestService> {
        &self.handler.request_service
    }

    /// Returns the handler for requests that other nodes forward to this node.
    #[must_use]
    pub fn forwarded_request_handler(&self) -> Arc<dyn ForwardHandler> {
        Arc::new(ForwardedRequestHandler {
            handler: self.handler.clone(),
            stream_shutdown: self.stream_shutdown.clone(),
        })
    }

    /// Returns routes for the services that the web console calls in-process.
    /// Their requests need no identity and no grant.
    #[must_use]
    pub fn console_routes(&self) -> Routes {
        let explanations = ExplainServiceServer::new(ExplainServiceImpl::new(self.handler.clone()));
        Routes::new(InterceptedService::new(self.cluster_service(), mark_as_internal))
            .add_service(InterceptedService::new(explanations, mark_as_internal))
            .add_service(InterceptedService::new(self.access_service(), mark_as_internal))
    }

    fn adoption_service(&self) -> AdoptionServiceServer<AdoptionServiceImpl> {
        AdoptionServiceServer::new(AdoptionServiceImpl { handler: self.handler.clone() })
            .max_decoding_message_size(self.handler.message_bytes_max)
    }

    fn erasure_service(&self) -> ErasureServiceServer<ErasureServiceImpl> {
        ErasureServiceServer::new(ErasureServiceImpl { handler: self.handler.clone() })
            .max_decoding_message_size(self.handler.message_bytes_max)
    }

    fn access_service(&self) -> AccessServiceServer<AccessServiceImpl> {
        AccessServiceServer::new(AccessServiceImpl {
            handler: self.handler.clone(),
            rules: self.access_rules.clone(),
        })
        .max_decoding_message_size(self.handler.message_bytes_max)
    }

    fn cluster_service(&self) -> ClusterServiceServer<ClusterServiceImpl> {
        let members = self.membership_handle.clone();
        let store = self.disk_store.clone();
        let tls = self.tls.clone();
        let logs = self.log_filter_handle.clone();
        let stopping = self.stream_shutdown.stopping.clone();
        let keys = self.key_reporter.clone();
        let handler = self.handler.clone();
        ClusterServiceServer::new(ClusterServiceImpl::new(handler, members, store, tls, logs, stopping, keys))
    }

    /// Creates the HTTP endpoints for token introspection and revocation. `passwords` authenticates their
    /// clients.
    #[must_use]
    pub fn token_endpoints(&self, passwords: Arc<PasswordStore>) -> TokenEndpoints {
        let access_control = self.handler.access_control.clone();
        TokenEndpoints::new(self.request_service().clone(), self.tokens.clone(), access_control, passwords)
    }

    /// Returns all client-facing services for the node's gRPC port, and starts the health reporting task.
    #[must_use]
    pub fn routes(&self) -> Routes {
        let bytes_max = self.handler.message_bytes_max;
        let stopping = &self.stream_shutdown.stopping;
        let cluster =
            self.cluster_service().max_decoding_message_size(bytes_max).max_encoding_message_size(bytes_max);
        let feeds = FeedServiceServer::new(FeedServiceImpl {
            handler: self.handler.clone(),
            feed: self.feed.clone(),
            shutdown_token: stopping.clone(),
        })
        .max_decoding_message_size(bytes_max)
        .max_encoding_message_size(bytes_max);
        let explanations = ExplainServiceServer::new(ExplainServiceImpl::new(self.handler.clone()))
            .max_decoding_message_size(bytes_max)
            .max_encoding_message_size(bytes_max);
        let backups = BackupServiceServer::new(BackupServiceImpl {
            handler: self.handler.clone(),
            exports: self.exports.clone(),
        })
        .max_decoding_message_size(bytes_max)
        .max_encoding_message_size(bytes_max);
        let exports = ExportServiceServer::new(ExportServiceImpl {
            handler: self.handler.clone(),
            exports: self.exports.clone(),
            shutdown_token: stopping.clone(),
        })
        .max_decoding_message_size(bytes_max)
        .max_encoding_message_size(bytes_max);
        let region = RegionServiceServer::new(RegionServiceImpl { handler: self.handler.clone() })
            .max_decoding_message_size(bytes_max)
            .max_encoding_message_size(bytes_max);
        let upgrade = UpgradeServiceServer::new(UpgradeServiceImpl {
            handler: self.handler.clone(),
            membership: self.membership_handle.clone(),
        })
        .max_decoding_message_size(bytes_max);
        let health = health::start_health_service(&self.handler);
        let routes = self
            .application_routes()
            .add_service(cluster)
            .add_service(region)
            .add_service(upgrade)
            .add_service(self.access_service())
            .add_service(feeds)
            .add_service(explanations)
            .add_service(exports)
            .add_service(backups)
            .add_service(health);
        health::add_reflection(routes, &[])
    }

    /// Returns the services of the HTTP port, and reflection that lists only them.
    #[must_use]
    pub fn http_port_routes(&self) -> Routes {
        health::add_reflection(self.application_routes(), HTTP_PORT_SERVICES)
    }

    /// Returns the operations of the HTTP port that are not gRPC methods.
    #[must_use]
    pub fn http_operations(&self) -> HttpOperations {
        HttpOperations::new(self.request_service().clone(), self.tokens.clone())
    }

    fn application_routes(&self) -> Routes {
        let bytes_max = self.handler.message_bytes_max;
        let sessions = SessionServiceImpl::new(self.handler.clone(), self.stream_shutdown.clone());
        let sessions = PipelinedSessionServer::new(sessions, bytes_max);
        let directory = DirectoryServiceServer::new(DirectoryServiceImpl::new(self.handler.clone()))
            .max_decoding_message_size(bytes_max)
            .max_encoding_message_size(bytes_max);
        let tokens = TokenServiceServer::new(TokenServiceImpl {
            handler: self.handler.clone(),
            tokens: self.tokens.clone(),
        })
        .max_decoding_message_size(bytes_max)
        .max_encoding_message_size(bytes_max);
        Routes::new(sessions)
            .add_service(directory)
            .add_service(self.erasure_service())
            .add_service(self.adoption_service())
            .add_service(tokens)
    }
}
