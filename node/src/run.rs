//! Assembles a node from its components and runs it. `sojournd` and the simulator both use this code.

use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use futures::future::FusedFuture;
use sojourn_base::env::Environment;
use sojourn_base::security::keys::KeyError;
use sojourn_base::security::{ClusterKey, NodeTls, Passwords, TlsError};
use sojourn_base::telemetry::{Counters, Logs, Readiness};
use sojourn_base::transport::{
    ClientBuffers, PeerChannels, SharedListener, TlsChannels, TransportError, serve_while,
    serve_with_admission, startup_routes,
};
use sojourn_config::{Config, ConfigError};
use sojourn_grpc::{Api, ApiParts, Metrics, StreamShutdown, TokenEndpoints};
use sojourn_membership::{LocalNode, MembershipError, MembershipHandle, StartupService};
use sojourn_model::tokens::TokenIssuer;
use sojourn_redis::{RedisListener, RedisParts, RedisServer};
use sojourn_replication::Replication;
use sojourn_service::access::{Access, Grants, GrantsError};
use sojourn_service::audit::Audit;
use sojourn_storage::engine::{Engine, EngineConfig, EngineError};
use sojourn_storage::store::{Store, StoreError};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::admission::GrpcAdmission;
use crate::console::{Console, ConsoleParts};
use crate::old_snapshot;
use crate::readiness::{spawn_readiness_task, spawn_serving_task};
use crate::reload::{FileHashes, Reloader};

/// How long to wait during shutdown for idle connections to close.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// An error that prevents a node from starting, or that stops it early.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A key file cannot be loaded.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The TLS certificates cannot be loaded.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The data directory cannot be opened or used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The node cannot join the cluster, or cannot remain a member.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// The storage engine failed to start.
    #[error("cannot start the storage engine: {0}")]
    Engine(#[from] EngineError),
    /// The grants file, which defines the clients' permissions, is unreadable or invalid.
    #[error("{file} (access.grants_file): {error}")]
    Grants {
        /// The path of the grants file.
        file: String,
        /// The problem with the grants file.
        error: GrantsError,
    },
    /// The audit log cannot be opened.
    #[error("{0}")]
    Audit(String),
    /// The gRPC address is in use or does not belong to this machine.
    #[error("cannot listen on {address} (node.listen): {detail}")]
    Listen {
        /// The configured `node.listen` address.
        address: String,
        /// The operating system's error message.
        detail: String,
    },
    /// The Redis port cannot be opened, or a Redis password file is unusable.
    #[error("cannot serve Redis clients: {0}")]
    Redis(String),
    /// The password file of a client in `api.token_clients` cannot be used. These clients may introspect and
    /// revoke access tokens.
    #[error("{0}")]
    TokenClients(String),
    /// The gRPC server failed.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The problems that `sojournd --check` found.
    #[error("{}", .0.join("\n"))]
    Check(Vec<String>),
    /// Either `sojournd --health` did not find a ready node, or the node cannot listen on its HTTP operations
    /// port (`api.health_listen`).
    #[error("{0}")]
    Health(String),
    /// Logging cannot be set up, for example because the log filter is invalid.
    #[error("{0}")]
    Logs(String),
    /// The node was started from an old disk snapshot, and must restart to recover. It has already recorded
    /// on disk what the next startup needs.
    #[error("this node started from an old snapshot of its disk and must be restarted")]
    Restart,
    /// The process needed to restart itself, but could not. It must be started again by a supervisor or an
    /// operator.
    #[error("the process cannot restart itself and must be started again: {0}")]
    Anew(std::io::Error),
    /// The async runtime or the signal handlers cannot be set up.
    #[error("cannot start the async runtime: {0}")]
    Runtime(String),
}

/// The state that a node shares with the process that runs it, such as its readiness, metrics and web
/// console.
#[derive(Clone, Default)]
pub struct Process {
    /// Whether the node is ready to serve traffic. The health probes report this value.
    pub serving: Arc<Readiness>,
    /// Signals the node to reload its certificates, access grants and passwords immediately.
    pub reload_requests: Arc<Notify>,
    /// The node's metrics. The cell is empty until the node has started.
    pub metrics: Arc<OnceLock<Metrics>>,
    /// The HTTP endpoints for token introspection and revocation. The cell is empty until the node has
    /// started.
    pub token_endpoints: Arc<OnceLock<TokenEndpoints>>,
    /// The web console. The cell is empty until the node has started.
    pub console: Arc<OnceLock<Console>>,
    /// The process's logging handle, if it has set up logging.
    pub logs: Option<Arc<Logs>>,
    /// The number of CPU cores available to the process, or 0 if unknown.
    pub cores: u32,
    /// A token that is canceled when a disk write fails. The node then rejects writes until it is restarted.
    pub disk_failed: CancellationToken,
}

/// Runs a node until `shutdown` completes or a fatal error occurs.
///
/// # Errors
/// Returns the error that prevented the node from starting, or that stopped it.
pub async fn run(
    config: Config,
    env: Environment,
    store: Arc<dyn Store>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), RunError> {
    run_in_process(&Process::default(), config, env, store, shutdown).await
}

/// Runs a node until `shutdown` completes or a fatal error occurs, and shares its readiness, metrics and
/// console through `process`.
///
/// The node binds its ports early, so that a wrong address is reported immediately. It responds to other
/// nodes while it starts, because they must reach each other to bootstrap a new cluster.
///
/// On shutdown, the node rejects new requests, finishes those in flight and sends its latest writes to its
/// peers, all within `api.drain_timeout_ms`. It then writes a checkpoint and syncs it.
///
/// # Errors
/// Returns the error that prevented the node from starting, or that stopped it.
pub async fn run_in_process(
    process: &Process,
    config: Config,
    env: Environment,
    store: Arc<dyn Store>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), RunError> {
    config.validate()?;
    // Hash the files before loading them, so that the reloader notices a change in between.
    let file_hashes = FileHashes::compute(&config);
    let key = ClusterKey::read(&config.keys.cluster_key_file)?;
    let cluster_id = &config.node.cluster_id;
    let identity = config.node.identity();
    let tls = NodeTls::load(&config.tls, cluster_id, &identity, env.clock.clone())?;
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
    let mut redis = RedisPort::open(&config, &tls, &env).await?;
    let token_clients = Arc::new(Passwords::read(config.token_client_password_files()));
    if let Some(problem) = token_clients.load_error() {
        return Err(RunError::TokenClients(problem));
    }
    // An unusable console password does not prevent startup. The console reports the problem at each login
    // attempt instead.
    let console_password = Arc::new(Passwords::read(config.console_password_files()));
    let access = init_access_control(&config, &key, &env)?;
    let listener = SharedListener::new(listener);
    let startup_service = StartupService::default();
    // Boxed because the wrapper below would otherwise hold several copies of this large future.
    let start =
        Box::pin(Node::start(&config, &env, &store, &key, (&tls, &access), &startup_service, process));
    let start = async {
        match &mut redis {
            Some(redis) => redis.listener.report_loading_during(start).await,
            None => start.await,
        }
    };
    let routes = startup_routes(Routes::new(startup_service.service()), env.spawn.clone());
    tokio::pin!(shutdown);
    let node = tokio::select! {
        started = serve_while(&listener, tls.clone(), routes, &config.transport, &env, start) => started?,
        // Allow a shutdown during startup, which may wait a long time for other nodes.
        () = &mut shutdown => return Ok(()),
    };
    tracing::info!(
        cluster = cluster_id, cluster_key = %key.fingerprint(), node = config.node.name, region = config.node.region,
        replica = %node.members.replica_id(), address = config.node.advertised(), "node is up"
    );
    if config.node.advertises_wildcard_address() {
        let advertise = config.node.advertised();
        tracing::warn!(
            advertise,
            "other machines cannot connect to the advertised address; set node.advertise to this machine's \
             IP address or host name"
        );
    }
    // Each process runs only one node, so these cells are still empty.
    let _ = process.metrics.set(node.api.metrics());
    let _ = process.token_endpoints.set(node.api.token_endpoints(token_clients.clone()));
    let _ = process.console.set(Console::new(ConsoleParts {
        here: node.api.console_routes(),
        own: node.members.replica_id(),
        membership: node.members.watch(),
        channels: node.channels.clone(),
        logs: process.logs.clone(),
        password: console_password.clone(),
        viewers_need_login: config.api.metrics_need_login,
        access: access.clone(),
        env: env.clone(),
    }));
    let engine = node.engine.clone();
    let members = node.members.clone();
    let disk_failed = process.disk_failed.clone();
    let watch_disk = async move {
        // Raft may notice a disk failure first. Report it to the engine, which would otherwise keep
        // acknowledging buffered writes until its own next disk access.
        tokio::select! {
            () = engine.wait_for_failure() => {}
            failure = members.disk_failed() => engine.mark_failed(&failure),
        }
        disk_failed.cancel();
    };
    env.spawn.spawn("run.disk", Box::pin(watch_disk));
    let mut passwords = vec![token_clients, console_password];
    passwords.extend(redis.as_ref().map(|redis| redis.passwords.clone()));
    let reloader = Reloader {
        config: config.clone(),
        env: env.clone(),
        tls: tls.clone(),
        access: access.clone(),
        passwords,
        reload_requests: process.reload_requests.clone(),
    };
    let reload = node.stream_shutdown.stopping.clone().run_until_cancelled_owned(reloader.run(file_hashes));
    env.spawn.spawn("run.reload", Box::pin(reload.map(drop)));
    let buffers = ClientBuffers::new(config.transport.client_buffer_bytes_max);
    if let Some(redis) = redis {
        redis.serve(&node, &config, &env, buffers.clone());
    }
    let close = node.stream_shutdown.closing.clone().cancelled_owned();
    let limits = &config.transport;
    let admission = Arc::new(GrpcAdmission { members: node.members.watch(), access, buffers });
    let server = serve_with_admission(Box::new(listener), tls, node.routes(), limits, &env, admission, close);
    let result = node.supervise(server, shutdown, Duration::from_millis(config.api.drain_timeout_ms)).await;
    node.close().await;
    tracing::info!(node = config.node.name, "node has stopped");
    result
}

/// Opens the audit log and loads the grants file, if they are configured.
fn init_access_control(
    config: &Config,
    key: &ClusterKey,
    env: &Environment,
) -> Result<Arc<Access>, RunError> {
    let has_audit = !config.audit.file.as_os_str().is_empty();
    let audit = has_audit.then(|| Audit::open(&config.audit, key.audit_key(), &config.node.name, env));
    let audit = audit.transpose().map_err(RunError::Audit)?;
    let path = &config.access.grants_file;
    if path.as_os_str().is_empty() {
        tracing::warn!(
            "access control is disabled, so any client certificate can read and modify every namespace; set \
             access.grants_file to enable it"
        );
        return Ok(Access::new(None, audit, env.clock.clone()));
    }
    let grants =
        Grants::read(path).map_err(|error| RunError::Grants { file: path.display().to_string(), error })?;
    Ok(Access::new(Some(grants), audit, env.clock.clone()))
}

/// The listener for the Redis protocol port, and the passwords of the Redis users.
struct RedisPort {
    listener: RedisListener,
    passwords: Arc<Passwords>,
}

impl RedisPort {
    /// Binds the Redis port and reads its passwords. Returns `None` if the port is disabled.
    ///
    /// Call this before starting the rest of the node, which can take long, so that a wrong setting is
    /// reported immediately.
    async fn open(config: &Config, tls: &NodeTls, env: &Environment) -> Result<Option<Self>, RunError> {
        let listen = &config.redis.listen;
        if listen.is_empty() {
            return Ok(None);
        }
        let listener =
            env.network.listen(listen).await.map_err(|error| {
                RunError::Redis(format!("cannot listen on {listen} (redis.listen): {error}"))
            })?;
        let listener = RedisListener::new(listener, &config.redis, tls, env);
        let passwords = Arc::new(Passwords::read(config.redis_password_files()));
        match passwords.load_error() {
            Some(problem) => Err(RunError::Redis(problem)),
            None => Ok(Some(Self { listener, passwords })),
        }
    }

    fn serve(self, node: &Node, config: &Config, env: &Environment, buffers: Arc<ClientBuffers>) {
        let parts = RedisParts {
            key_service: node.api.service().keys().clone(),
            env: env.clone(),
            config: &config.redis,
            passwords: self.passwords,
            buffers,
        };
        let server = RedisServer::new(parts).serve(self.listener, node.stream_shutdown.stopping.clone());
        env.spawn.spawn("redis.accept", Box::pin(server));
    }
}

/// The components of a running node.
struct Node {
    channels: Arc<dyn PeerChannels>,
    engine: Arc<Engine>,
    members: MembershipHandle,
    replication: Arc<Replication>,
    api: Api,
    readiness: Arc<Readiness>,
    stream_shutdown: StreamShutdown,
}

impl Node {
    async fn start(
        config: &Config,
        env: &Environment,
        store: &Arc<dyn Store>,
        key: &ClusterKey,
        (tls, access): (&NodeTls, &Arc<Access>),
        startup_service: &StartupService,
        process: &Process,
    ) -> Result<Self, RunError> {
        let routes = config.node.routes.clone();
        let channels: Arc<dyn PeerChannels> =
            Arc::new(TlsChannels::new(env.clone(), tls.clone(), config.transport.clone(), routes));
        let members = MembershipHandle::start(
            local_node(config, key),
            config.membership.clone(),
            store.clone(),
            env.clone(),
            channels.clone(),
            startup_service,
        )
        .await?;
        let membership = members.watch();
        let engine_config = EngineConfig {
            partition_count: membership.borrow().layout.partition_count,
            limits: config.session.clone(),
            ..config.engine.clone()
        };
        let engine = Engine::open(store.clone(), engine_config, env.clone())?;
        engine.set_replica(members.replica_id());
        engine.start();
        let replication = Replication::start(
            engine.clone(),
            membership.clone(),
            channels.clone(),
            Arc::new(members.clone()),
            config.replication.clone(),
            env.clone(),
        );
        let readiness = Arc::new(Readiness::default());
        let stream_shutdown = StreamShutdown::default();
        spawn_readiness_task(
            members.replica_id(),
            membership.clone(),
            (engine.clock_verdicts(), replication.watch_region_connectivity()),
            &readiness,
            &stream_shutdown.stopping,
            env,
        );
        spawn_serving_task(&readiness, engine.clone(), replication.clone(), &stream_shutdown.stopping, env);
        let id_keys = config.keys.id_keys()?;
        let api = Api::new(ApiParts {
            engine: engine.clone(),
            replication: replication.clone(),
            membership,
            members: members.clone(),
            replica: members.replica_id(),
            store: store.clone(),
            env: env.clone(),
            counters: Arc::new(Counters::default()),
            readiness: readiness.clone(),
            serving: process.serving.clone(),
            endings: stream_shutdown.clone(),
            key_secret: key.session_secret(),
            tls: tls.clone(),
            tokens: Arc::new(TokenIssuer::new(
                id_keys.token_secrets(),
                &config.node.cluster_id,
                config.api.token_algorithm,
            )),
            config,
            logs: process.logs.clone(),
            cores: process.cores,
            access: access.clone(),
            id_keys,
        });
        Ok(Self { channels, engine, members, replication, api, readiness, stream_shutdown })
    }

    fn routes(&self) -> Routes {
        self.api
            .routes()
            .add_service(self.members.service())
            .add_service(self.replication.service(self.api.forward_handler()))
    }

    /// Drives `server` until `shutdown` completes or a fatal error occurs, and then shuts down gracefully.
    async fn supervise(
        &self,
        server: impl Future<Output = Result<(), TransportError>>,
        shutdown: impl Future<Output = ()>,
        drain_timeout: Duration,
    ) -> Result<(), RunError> {
        let server = server.fuse();
        tokio::pin!(server);
        let outcome = tokio::select! {
            server_result = &mut server => return Ok(server_result?),
            outcome = self.members.stopped() => Err(RunError::Membership(outcome)),
            error = old_snapshot::watch_for_rollback(&self.engine, &self.members) => Err(error),
            () = shutdown => Ok(()),
        };
        self.readiness.set(false);
        self.replication.set_serving(false);
        self.stream_shutdown.stopping.cancel();
        tokio::select! {
            // Keep the server running during the drain, so that new requests are rejected with an error and
            // can be retried on another node.
            _ = &mut server => {}
            drained = tokio::time::timeout(drain_timeout, self.drain()) => if drained.is_err() {
                tracing::warn!("requests were still in flight when the node stopped");
            }
        }
        // Replication links keep their connections open, so shut replication down even if the drain timed
        // out.
        self.replication.shutdown().await;
        self.stream_shutdown.closing.cancel();
        // Any connection that is still open is idle, or belongs to a client that does not disconnect.
        if !server.is_terminated() {
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, server).await;
        }
        outcome
    }

    /// Waits for in-flight requests to finish and for peers to receive this node's writes, so that the
    /// shutdown loses neither.
    async fn drain(&self) {
        self.api.wait_until_idle().await;
        self.replication.flush_to_peers().await;
        // Once replication has stopped, peers no longer forward requests to this node, so their forwarding
        // streams end too.
        self.replication.shutdown().await;
        self.api.wait_for_streams_to_close().await;
    }

    async fn close(&self) {
        self.engine.shutdown().await;
        self.members.shutdown().await;
    }
}

fn local_node(config: &Config, key: &ClusterKey) -> LocalNode {
    let node = &config.node;
    LocalNode {
        cluster_id: node.cluster_id.clone(),
        name: node.name.clone(),
        region: node.region.clone(),
        advertise: node.advertised().to_owned(),
        weight: node.weight,
        zone: node.zone.clone(),
        bootstrap: node.is_bootstrap_node(),
        bootstrap_wait: node.bootstrap_wait(),
        seeds: node.seeds.clone(),
        key_fingerprint: Some(key.fingerprint()),
        key_file: config.keys.cluster_key_file.display().to_string(),
    }
}

#[deprecated(note = "renamed to `run_in_process`")]
#[doc(hidden)]
pub async fn run_in(
    process: &Process,
    config: Config,
    env: Environment,
    store: Arc<dyn Store>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), RunError> {
    run_in_process(process, config, env, store, shutdown).await
}
