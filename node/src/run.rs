//! Assembles a node from its components and runs it. `sojournd` and the simulator both use this code.

use std::future::Future;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{FusedFuture, join};
use parking_lot::Mutex;
use sojourn_base::env::Environment;
use sojourn_base::security::{ClusterKey, NodeTls, PasswordStore, ServerCertificate};
use sojourn_base::telemetry::{LoggingHandle, Readiness, RequestCounters, TraceSampler};
use sojourn_base::transport::{
    ClientBufferBudget, PeerChannels, SharedListener, TlsChannels, TransportError,
    serve_until_future_completes, serve_with_admission_policy, startup_routes,
};
use sojourn_config::internal::NodeKeys;
use sojourn_config::internal::Settings;
use sojourn_grpc::internal::GrpcApiInputs;
use sojourn_grpc::{GrpcApi, Metrics, StreamShutdown, TokenEndpoints};
use sojourn_http::internal::HttpServerInputs;
use sojourn_membership::internal::{JoinObserver, RecordInputs, start_membership_service};
use sojourn_membership::{LocalNode, MembershipHandle, StartupService};
use sojourn_redis::{RedisListener, RedisServer, RedisServerDependencies};
use sojourn_replication::Replication;
use sojourn_service::access::{AccessControl, Grants};
use sojourn_service::audit::AuditLog;
use sojourn_service::internal::RedisKeySettings;
use sojourn_storage::engine::{Engine, EngineConfig};
use sojourn_storage::store::Store;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::admission::GrpcAdmissionControl;
use crate::console::{Console, ConsoleDependencies};
use crate::disk_watch::SharedEngine;
use crate::keys::{KeyReloader, build_token_issuer, follow_index_keys};
use crate::memory_budget::MemoryBudget;
use crate::readiness::apply_verdicts;
use crate::reload::{CredentialReloader, WatchedFileHashes};
pub use crate::run_error::RunError;
use crate::setting_digests::SettingDigests;

pub use crate::compat::run::*;

use crate::{cluster_record, http_port, old_snapshot, revocations};

/// How long to wait during shutdown for idle connections to close.
const IDLE_CONNECTION_CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The handles that a running node shares with the code that started it, such as `sojournd`'s HTTP server and
/// signal handlers. They include the node's readiness, metrics and web console.
#[derive(Clone, Default)]
pub struct ProcessContext {
    /// Whether the node is ready to serve traffic. The health probes report this value.
    pub serving: Arc<Readiness>,
    /// Signals the node to reload its certificates, access grants and passwords immediately.
    pub reload_notify: Arc<Notify>,
    /// The node's metrics. The cell is empty until the node has started.
    pub metrics: Arc<OnceLock<Metrics>>,
    /// The HTTP endpoints for token introspection and revocation. The cell is empty until the node has
    /// started.
    pub token_endpoints: Arc<OnceLock<TokenEndpoints>>,
    /// The web console. The cell is empty until the node has started.
    pub console: Arc<OnceLock<Console>>,
    /// The process's logging handle, if it has set up logging.
    pub logs: Option<Arc<LoggingHandle>>,
    /// The number of CPU cores available to the process, or 0 if unknown.
    pub cores: u32,
    /// A token that is canceled when a disk write fails. The node then rejects writes until it is restarted.
    pub disk_failed: CancellationToken,
}

/// What a node has only if it runs as `sojournd`, with the process to itself.
#[derive(Default)]
pub(crate) struct DaemonResources {
    pub(crate) memory_budget: Option<MemoryBudget>,
    /// The certificate of the operations port, which the node reloads.
    pub(crate) operations_certificate: Option<Arc<ServerCertificate>>,
    pub(crate) engine: SharedEngine,
}

/// Runs a node until `shutdown` completes or a fatal error occurs, and shares its readiness, metrics and
/// console through `process`.
///
/// The node binds its ports early, so that a wrong address is reported immediately. It responds to other
/// nodes while it starts, because they must reach each other to bootstrap a new cluster.
///
/// On shutdown, the node closes its Redis connections, rejects new requests, finishes those in flight and
/// sends its latest writes to its peers, all within `api.drain_timeout_ms`. It then writes a checkpoint and
/// syncs it.
///
/// `keys` must be those with which `store` was opened. If the node reported newer ones, a rotation would retire the key
/// that its disk still needs.
///
/// # Errors
/// Returns the error that prevented the node from starting, or that stopped it.
pub(crate) async fn run_with_resources(
    process: &ProcessContext,
    DaemonResources { memory_budget, operations_certificate, engine }: DaemonResources,
    config: Settings,
    keys: NodeKeys,
    env: Environment,
    store: Arc<dyn Store>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), RunError> {
    config.validate()?;
    // Hash the files before loading them, so that the reloader notices a change in between.
    let file_hashes = WatchedFileHashes::at_startup(&config);
    // It was loaded before the database was opened, and may have been renewed since.
    operations_certificate.as_deref().map(ServerCertificate::reload).transpose()?;
    let key = keys.cluster.first_key();
    let cluster_id = &config.node.cluster_id;
    let identity = config.node.identity();
    let tls = NodeTls::load(&config.tls, cluster_id, &identity, env.clock.clone())?;
    let revocation_changes = revocations::load(&*store, tls.registry())?;
    let listener = env.network.listen(&config.node.listen).await.map_err(|error| RunError::Listen {
        address: config.node.listen.clone(),
        detail: error.to_string(),
    })?;
    for problem in tls.certificate_problems(config.node.advertised_host()) {
        tracing::warn!(
            certificate = %config.tls.cert_file.display(),
            "problem with this node's certificate: {problem}"
        );
    }
    let mut redis = BoundRedisListener::bind(&config, &tls, &env).await?;
    let http_files = http_port::prepare(&config, &env).await?;
    let token_clients = Arc::new(PasswordStore::from_files(config.token_endpoint_password_files()));
    if let Some(problem) = token_clients.load_error() {
        return Err(RunError::TokenClients(problem));
    }
    // An unusable console password does not prevent startup. The console reports the problem at each login
    // attempt instead.
    let console_password = Arc::new(PasswordStore::from_files(config.console_password_files()));
    let access_control = init_access_control(&config, keys.cluster.active_key(), &env)?;
    if let Some(keys) = http_port::read_api_keys(&config)? {
        access_control.replace_api_keys(&keys);
    }
    let listener = SharedListener::new(listener);
    let setting_digests = SettingDigests::new(&config, &keys, &tls)?;
    let startup_service = StartupService::default();
    // Boxed because the wrapper below would otherwise hold several copies of this large future.
    let start = Box::pin(RunningNode::start(
        &config,
        &env,
        &store,
        &keys,
        (&tls, &access_control),
        &startup_service,
        process,
    ));
    let start = async {
        match &mut redis {
            Some(redis) => redis.listener.reply_with_loading_error_until(start).await,
            None => start.await,
        }
    };
    let routes = Routes::new(startup_service.service()).add_service(revocations::service(tls.registry()));
    let routes = startup_routes(routes, env.spawn.clone());
    tokio::pin!(shutdown);
    let node = tokio::select! {
        started = serve_until_future_completes(&listener, tls.clone(), routes, &config.transport, &env, start) => started?,
        // Allow a shutdown during startup, which may wait a long time for other nodes.
        () = &mut shutdown => return Ok(()),
    };
    let minority = node
        .membership_handle
        .watch_cluster_record()
        .borrow()
        .effective_minority(config.replication.minority);
    tracing::info!(
        cluster = cluster_id, cluster_key = %key.fingerprint(), node = config.node.name, region = config.node.region,
        replica = %node.membership_handle.replica_id(), address = config.node.advertised_address(),
        ?minority, version = sojourn_base::internal::version_and_commit(), "node is up"
    );
    if config.node.advertises_wildcard_address() {
        let advertise = config.node.advertised_address();
        tracing::warn!(
            advertise,
            "other machines cannot connect to the advertised address; set node.advertise to this machine's \
             IP address or host name"
        );
    }
    // Each process runs only one node, so these cells are still empty.
    let _ = engine.set(node.engine.clone());
    let _ = process.metrics.set(node.grpc_api.metrics());
    let _ = process.token_endpoints.set(node.grpc_api.token_endpoints(token_clients.clone()));
    let console = Console::new(ConsoleDependencies {
        here: node.grpc_api.console_routes(),
        own: node.membership_handle.replica_id(),
        membership: node.membership_handle.watch(),
        channels: node.peer_channels.clone(),
        logs: process.logs.clone(),
        password_store: console_password.clone(),
        requires_login_to_view: config.api.metrics_need_login,
        access_control: access_control.clone(),
        env: env.clone(),
    });
    let _ = process.console.set(console.with_request_service(node.grpc_api.request_service().clone()));
    let engine = node.engine.clone();
    let members = node.membership_handle.clone();
    let disk_failed = process.disk_failed.clone();
    let watch_disk = async move {
        // Raft may notice a disk failure first. Report it to the engine, which would otherwise keep
        // acknowledging buffered writes until its own next disk access.
        tokio::select! {
            () = engine.monitor().wait_for_failure() => {}
            failure = members.wait_for_disk_error() => engine.monitor().mark_disk_failed(&failure),
        }
        disk_failed.cancel();
    };
    env.spawn.spawn("run.disk", Box::pin(watch_disk));
    if let Some(budget) = memory_budget {
        let enforce = budget.enforce(node.engine.clone());
        env.spawn.spawn_worker_until("run.memory", &node.stream_shutdown.stopping, enforce);
    }
    let save = revocations::save_changes(revocation_changes, store.clone(), env.spawn.clone());
    env.spawn.spawn_worker_until("run.revocations", &node.stream_shutdown.stopping, save);
    let reloader = CredentialReloader {
        config: config.clone(),
        env: env.clone(),
        tls: tls.clone(),
        access_control: access_control.clone(),
        console_password,
        token_clients,
        redis_passwords: redis.as_ref().map(|redis| redis.passwords.clone()),
        http_certificate: http_files.as_ref().and_then(|files| files.certificate.clone()),
        operations_certificate,
        reload_notify: process.reload_notify.clone(),
        monitor: node.grpc_api.start_settings_monitor(node.peer_channels.clone()),
        digests: Mutex::new(setting_digests),
        errors: Mutex::default(),
        keys: KeyReloader {
            loaded: Mutex::new(keys.clone()),
            store: store.clone(),
            users: node.grpc_api.key_users(),
            access_control: access_control.clone(),
            revision: node.key_file_revision.clone(),
        },
    };
    env.spawn.spawn_worker_until("run.reload", &node.stream_shutdown.stopping, reloader.run(file_hashes));
    let client_buffer_budget = ClientBufferBudget::new(config.transport.client_buffer_bytes_max);
    let redis = redis.map(|redis| redis.spawn_server(&node, &config, &env, client_buffer_budget.clone()));
    if let Some(files) = http_files {
        let parts = HttpServerInputs {
            config: &config,
            files,
            grpc_api: &node.grpc_api,
            access_control: access_control.clone(),
            node_tls: tls.clone(),
            client_buffer_budget: client_buffer_budget.clone(),
            env: env.clone(),
        };
        if let Err(error) = http_port::start(parts, node.stream_shutdown.stopping.clone()).await {
            node.shut_down_engine_and_membership().await;
            return Err(error);
        }
    }
    let close = node.stream_shutdown.closing.clone().cancelled_owned();
    let limits = &config.transport;
    let routes = node.grpc_routes(access_control.clone()).add_service(revocations::service(tls.registry()));
    let admission = Arc::new(GrpcAdmissionControl {
        service: node.grpc_api.request_service().clone(),
        membership: node.membership_handle.watch(),
        access_control,
        client_buffer_budget,
    });
    let server = serve_with_admission_policy(Box::new(listener), tls, routes, limits, &env, admission, close);
    let drain_timeout = Duration::from_millis(config.api.drain_timeout_ms);
    let shutdown = async {
        shutdown.await;
        node.replication.announce_shutdown();
        // Redis clients cannot retry a rejected command elsewhere, so they leave while the node is still ready.
        let started_at = env.clock.monotonic();
        if let Some(redis) = redis {
            redis.stop(drain_timeout / 2).await;
        }
        drain_timeout.saturating_sub(env.clock.monotonic().saturating_sub(started_at))
    };
    let result = node.serve_until_shutdown(server, shutdown, drain_timeout).await;
    node.shut_down_engine_and_membership().await;
    tracing::info!(node = config.node.name, "node has stopped");
    result
}

/// Opens the audit log and loads the grants file, if they are configured.
fn init_access_control(
    config: &Settings,
    key: &ClusterKey,
    env: &Environment,
) -> Result<Arc<AccessControl>, RunError> {
    let has_audit = !config.audit.file.as_os_str().is_empty();
    let audit = has_audit.then(|| AuditLog::open(&config.audit, key.audit_key(), &config.node.name, env));
    let audit = audit.transpose().map_err(RunError::Audit)?;
    let path = &config.access.grants_file;
    if path.as_os_str().is_empty() {
        tracing::warn!(
            "access control is disabled, so any client certificate can read and modify every namespace; set \
             access.grants_file to enable it"
        );
        return Ok(AccessControl::new(None, audit, env.clock.clone()));
    }
    let grants =
        Grants::read(path).map_err(|error| RunError::Grants { file: path.display().to_string(), error })?;
    Ok(AccessControl::new(Some(grants), audit, env.clock.clone()))
}

/// The listener for the Redis protocol port, and the passwords of the Redis users.
struct BoundRedisListener {
    listener: RedisListener,
    passwords: Arc<PasswordStore>,
}

impl BoundRedisListener {
    /// Binds the Redis port and reads its passwords. Returns `None` if the port is disabled.
    ///
    /// Call this before starting the rest of the node, which can take long, so that a wrong setting is
    /// reported immediately.
    async fn bind(config: &Settings, tls: &NodeTls, env: &Environment) -> Result<Option<Self>, RunError> {
        let listen = &config.redis.listen;
        if listen.is_empty() {
            return Ok(None);
        }
        let listener =
            env.network.listen(listen).await.map_err(|error| {
                RunError::Redis(format!("cannot listen on {listen} (redis.listen): {error}"))
            })?;
        let listener = RedisListener::new(listener, &config.redis, tls, env);
        let passwords = Arc::new(PasswordStore::from_files(config.redis_password_files()));
        match passwords.load_error() {
            Some(problem) => Err(RunError::Redis(problem)),
            None => Ok(Some(Self { listener, passwords })),
        }
    }

    fn spawn_server(
        self,
        node: &RunningNode,
        config: &Settings,
        env: &Environment,
        client_buffer_budget: Arc<ClientBufferBudget>,
    ) -> RunningRedisServer {
        let parts = RedisServerDependencies {
            redis_key_service: node.grpc_api.request_service().redis_key_service().clone(),
            env: env.clone(),
            config: &config.redis,
            passwords: self.passwords,
            client_buffer_budget,
        };
        let stopping = node.stream_shutdown.stopping.child_token();
        let stopped = CancellationToken::new();
        let on_exit = stopped.clone().drop_guard();
        let server = RedisServer::with_verdicts(parts, node.grpc_api.watch_verdict())
            .serve(self.listener, stopping.clone());
        env.spawn.spawn_worker(
            "redis.accept",
            stopping.clone(),
            Box::pin(server.map(move |()| drop(on_exit))),
        );
        RunningRedisServer { stopping, stopped }
    }
}

struct RunningRedisServer {
    stopping: CancellationToken,
    stopped: CancellationToken,
}

impl RunningRedisServer {
    /// Moves clients to other nodes, and waits up to `timeout` for their connections to close gracefully.
    async fn stop(self, timeout: Duration) {
        self.stopping.cancel();
        if tokio::time::timeout(timeout, self.stopped.cancelled()).await.is_err() {
            tracing::warn!("Redis connections were still open when the node stopped accepting requests");
        }
    }
}

/// Reading a long log takes seconds, during which the calling task must keep answering liveness probes.
async fn open_engine(
    store: Arc<dyn Store>,
    config: EngineConfig,
    env: Environment,
) -> Result<Arc<Engine>, RunError> {
    let spawn = env.spawn.clone();
    let opened = spawn.run_blocking(move || Engine::open(store, config, env)).await;
    Ok(opened.ok_or_else(|| RunError::Runtime("the storage engine's startup was aborted".to_owned()))??)
}

struct RunningNode {
    peer_channels: Arc<dyn PeerChannels>,
    engine: Arc<Engine>,
    membership_handle: MembershipHandle,
    replication: Arc<Replication>,
    grpc_api: GrpcApi,
    readiness: Arc<Readiness>,
    stream_shutdown: StreamShutdown,
    key_file_revision: Arc<AtomicU64>,
}

impl RunningNode {
    async fn start(
        config: &Settings,
        env: &Environment,
        store: &Arc<dyn Store>,
        keys: &NodeKeys,
        (tls, access): (&NodeTls, &Arc<AccessControl>),
        startup_service: &StartupService,
        process: &ProcessContext,
    ) -> Result<Self, RunError> {
        let routes = config.node.routes.clone();
        let peer_channels: Arc<dyn PeerChannels> =
            Arc::new(TlsChannels::new(env.clone(), tls.clone(), config.transport.clone(), routes));
        let key = keys.cluster.first_key();
        let key_file_revision = Arc::new(AtomicU64::new(keys.cluster.revision()));
        let membership_handle = start_membership_service(
            build_local_node(config, key),
            config.membership.clone(),
            RecordInputs {
                minority: config.replication.minority,
                index_keys: keys.proposed_index_keys(),
                key_file_revision: key_file_revision.clone(),
            },
            store.clone(),
            env.clone(),
            peer_channels.clone(),
            startup_service,
        )
        .await?;
        let membership = membership_handle.watch();
        let engine_config = EngineConfig {
            partition_count: membership.borrow().layout.partition_count,
            limits: config.session.clone(),
            ..config.engine.to_config()
        };
        let fetch_revocations =
            revocations::fetch_from_peers(tls.registry(), &membership_handle, &*peer_channels);
        let engine =
            join(open_engine(store.clone(), engine_config, env.clone()), fetch_revocations).await.0?;
        engine.set_replica_id(membership_handle.replica_id());
        if config.engine.log_disk_bytes_max.is_none() {
            engine.maintenance().allow_log_growth();
        }
        engine.maintenance().start_workers();
        engine.maintenance().start_purging(config.engine.log_age_ms_max)?;
        let replication = Replication::start_with_http_url(
            engine.clone(),
            membership.clone(),
            peer_channels.clone(),
            Arc::new(membership_handle.clone()),
            config.replication.released.clone(),
            env.clone(),
            config.advertised_http_url(),
        );
        let readiness = Arc::new(Readiness::default());
        let stream_shutdown = StreamShutdown::default();
        let follow = cluster_record::apply(
            membership_handle.watch_cluster_record(),
            config.replication.minority,
            engine.clone(),
            replication.clone(),
        );
        env.spawn.spawn_worker_until("run.cluster_record", &stream_shutdown.stopping, follow);
        let grpc_api = GrpcApi::from_inputs(GrpcApiInputs {
            engine: engine.clone(),
            replication: replication.clone(),
            membership,
            members: membership_handle.clone(),
            replica: membership_handle.replica_id(),
            store: store.clone(),
            env: env.clone(),
            counters: Arc::new(RequestCounters::default()),
            readiness: readiness.clone(),
            serving: process.serving.clone(),
            endings: stream_shutdown.clone(),
            key_secret: key.session_id_hash_secret(),
            tls: tls.clone(),
            tokens: Arc::new(build_token_issuer(keys, config)),
            config,
            logs: process.logs.clone(),
            cores: process.cores,
            access: access.clone(),
            id_keys: &keys.id_keys,
        });
        grpc_api.key_users().apply(keys);
        let follow = follow_index_keys(
            &membership_handle,
            keys.index_key_cipher(),
            grpc_api.request_service().clone(),
        );
        env.spawn.spawn_worker_until("run.index_keys", &stream_shutdown.stopping, follow);
        // Operators can use a node that is not ready, so the stored revocations must apply before its ports serve.
        access.load_cluster_rules().await;
        grpc_api.request_service().redis_key_service().configure(RedisKeySettings {
            strict_consistency: config.redis.strict_consistency,
            lazy_ttl_refresh: config.redis.lazy_ttl_refresh,
            queue_timeout: Duration::from_millis(config.redis.queue_timeout_ms.into()),
            trace_sampler: TraceSampler::new(&config.telemetry),
        });
        let stopping = &stream_shutdown.stopping;
        let apply = apply_verdicts(
            grpc_api.watch_verdict(),
            readiness.clone(),
            replication.clone(),
            stopping.clone(),
        );
        env.spawn.spawn_worker("run.readiness", stopping.clone(), Box::pin(apply));
        Ok(Self {
            peer_channels,
            engine,
            membership_handle,
            replication,
            grpc_api,
            readiness,
            stream_shutdown,
            key_file_revision,
        })
    }

    fn grpc_routes(&self, access_control: Arc<AccessControl>) -> Routes {
        let audit_join: JoinObserver =
            Box::new(move |certificate, rejection| access_control.audit_join(certificate, rejection));
        self.grpc_api
            .routes()
            .add_service(self.membership_handle.service_with_join_observer(Some(audit_join)))
            .add_service(self.grpc_api.settings_service())
            .add_service(self.replication.log_service(self.engine.clone()))
            .add_service(self.replication.redis_peer_service())
            .add_service(self.replication.grpc_service(self.grpc_api.forwarded_request_handler()))
            .add_service(
                self.replication.write_claim_service(self.grpc_api.request_service().write_claim_handler()),
            )
    }

    /// Drives `server` until `shutdown` completes or a fatal error occurs, and then shuts down gracefully.
    /// `shutdown` returns how much of `drain_timeout` is left.
    async fn serve_until_shutdown(
        &self,
        server: impl Future<Output = Result<(), TransportError>>,
        shutdown: impl Future<Output = Duration>,
        mut drain_timeout: Duration,
    ) -> Result<(), RunError> {
        let server = server.fuse();
        tokio::pin!(server);
        let outcome = tokio::select! {
            server_result = &mut server => return Ok(server_result?),
            outcome = self.membership_handle.wait_for_fatal_error() => Err(RunError::Membership(outcome)),
            error = old_snapshot::watch_for_disk_rollback(&self.engine, &self.membership_handle) => Err(error),
            time_left = shutdown => {
                drain_timeout = time_left;
                Ok(())
            }
        };
        self.stream_shutdown.stopping.cancel();
        self.readiness.set(false);
        self.replication.set_serving_requests(false);
        tokio::select! {
            // Keep the server running during the drain, so that new requests are rejected with an error and
            // can be retried on another node.
            _ = &mut server => {}
            drained = tokio::time::timeout(drain_timeout, self.drain_requests_and_replication()) => if drained.is_err() {
                tracing::warn!("requests were still in flight when the node stopped");
            }
        }
        // Replication links keep their connections open, so shut replication down even if the drain timed
        // out.
        self.replication.shutdown().await;
        self.stream_shutdown.closing.cancel();
        // Any connection that is still open is idle, or belongs to a client that does not disconnect.
        if !server.is_terminated() {
            let _ = tokio::time::timeout(IDLE_CONNECTION_CLOSE_TIMEOUT, server).await;
        }
        outcome
    }

    /// Waits for in-flight requests to finish and for peers to receive this node's writes, so that the
    /// shutdown loses neither.
    async fn drain_requests_and_replication(&self) {
        self.grpc_api.wait_until_idle().await;
        self.engine.release_lazy_writes();
        self.replication.flush_to_peers().await;
        self.replication.leave_in_sync_set().await;
        // Once replication has stopped, peers no longer forward requests to this node, so their forwarding
        // streams end too.
        self.replication.shutdown().await;
        self.grpc_api.wait_for_streams_to_close().await;
    }

    async fn shut_down_engine_and_membership(&self) {
        self.engine.maintenance().shutdown().await;
        self.membership_handle.shutdown().await;
    }
}

fn build_local_node(config: &Settings, key: &ClusterKey) -> LocalNode {
    let node = &config.node;
    LocalNode {
        cluster_id: node.cluster_id.clone(),
        name: node.name.clone(),
        region: node.region.clone(),
        advertise: node.advertised_address().to_owned(),
        weight: node.weight,
        zone: node.zone.clone(),
        bootstrap: node.is_bootstrap_node(),
        bootstrap_wait: node.bootstrap_wait(),
        seeds: node.seeds.clone(),
        key_fingerprint: Some(key.fingerprint()),
        key_file: config.keys.cluster_key_file.display().to_string(),
    }
}
