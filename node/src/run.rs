//! A whole node, from its parts; the simulation runs this same function.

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
    ClientBuffers, PeerChannels, SharedListener, TlsChannels, TransportError, serve_members, serve_while,
    while_starting,
};
use sojourn_config::{Config, ConfigError};
use sojourn_grpc::{Api, ApiParts, Endings, Metrics, TokenEndpoints};
use sojourn_membership::{Lobby, LocalNode, Members, MembershipError};
use sojourn_model::tokens::Tokens;
use sojourn_redis::{RedisListener, RedisParts, RedisServer};
use sojourn_replication::Replication;
use sojourn_service::access::{Access, Grants, GrantsError};
use sojourn_service::audit::Audit;
use sojourn_storage::engine::{Engine, EngineConfig, EngineError};
use sojourn_storage::store::{Store, StoreError};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

use crate::console::{Console, ConsoleParts};
use crate::gate::Gate;
use crate::old_snapshot;
use crate::readiness::{follow_readiness, follow_serving};
use crate::reload::{Reloader, Snapshot};

/// How long connections may take to close once nothing is under way on them.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a node cannot run, or ended early.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The configuration.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The cluster key.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The certificates.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The data directory.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The membership.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// The engine.
    #[error("cannot start the storage engine: {0}")]
    Engine(#[from] EngineError),
    /// What clients may do.
    #[error("{file} (access.grants_file): {error}")]
    Grants {
        /// The file.
        file: String,
        /// What is wrong with it.
        error: GrantsError,
    },
    /// The audit log.
    #[error("{0}")]
    Audit(String),
    /// The address is taken or not this machine's.
    #[error("cannot listen on {address} (node.listen): {detail}")]
    Listen {
        /// `node.listen`.
        address: String,
        /// What the system said.
        detail: String,
    },
    /// The same of Redis clients, or their password.
    #[error("cannot serve Redis clients: {0}")]
    Redis(String),
    /// The passwords of `api.token_clients`.
    #[error("{0}")]
    TokenClients(String),
    /// Serving.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// What `--check` found.
    #[error("{}", .0.join("\n"))]
    Check(Vec<String>),
    /// What `--health` found.
    #[error("{0}")]
    Health(String),
    /// The log filter.
    #[error("{0}")]
    Logs(String),
    /// The node has started from an old snapshot, and has prepared the disk for another start.
    #[error("this node started from an old snapshot of its disk and must be restarted")]
    Restart,
    /// The process must restart itself and cannot.
    #[error("the process cannot restart itself and must be started again: {0}")]
    Anew(std::io::Error),
    /// Threads, signals.
    #[error("cannot start the async runtime: {0}")]
    Runtime(String),
}

/// What the process around a node shares with it.
#[derive(Clone, Default)]
pub struct Process {
    /// Whether the node can serve, as its health service tells it.
    pub serving: Arc<Readiness>,
    /// Has certificates, grants and passwords reloaded immediately.
    pub reload_requests: Arc<Notify>,
    /// The node's figures, once it is up.
    pub metrics: Arc<OnceLock<Metrics>>,
    /// Introspection and revocation of tokens over HTTP, once the node is up.
    pub token_endpoints: Arc<OnceLock<TokenEndpoints>>,
    /// The console, once the node is up.
    pub console: Arc<OnceLock<Console>>,
    /// Its log.
    pub logs: Option<Arc<Logs>>,
    /// Cores that it may use; 0: nobody tells.
    pub cores: u32,
    /// Cancelled once the disk has refused a write: the node takes none until it is started anew.
    pub disk_failed: CancellationToken,
}

/// Runs a node until `shutdown` completes, or it may not run any longer.
///
/// # Errors
/// What keeps the node from starting, or ended it.
pub async fn run(
    config: Config,
    env: Environment,
    store: Arc<dyn Store>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), RunError> {
    run_in(&Process::default(), config, env, store, shutdown).await
}

/// The same in a process that follows the node.
///
/// It listens before anything else, so that a wrong address is told at once, and answers
/// other nodes while it starts, since a new cluster is founded only once they have spoken. A stop
/// takes no more calls, answers those that it took and hands what was written to its
/// peers, in `api.drain_timeout_ms` at most; then it writes a checkpoint and syncs it.
///
/// # Errors
/// What keeps the node from starting, or ended it.
pub async fn run_in(
    process: &Process,
    config: Config,
    env: Environment,
    store: Arc<dyn Store>,
    shutdown: impl Future<Output = ()>,
) -> Result<(), RunError> {
    config.validate()?;
    let loaded = Snapshot::take(&config);
    let key = ClusterKey::read(&config.keys.cluster_key_file)?;
    let (cluster_id, identity) = (&config.node.cluster_id, config.node.identity());
    let tls = NodeTls::load(&config.tls, cluster_id, &identity, env.clock.clone())?;
    let listener = env.network.listen(&config.node.listen).await.map_err(|error| RunError::Listen {
        address: config.node.listen.clone(),
        detail: error.to_string(),
    })?;
    for problem in tls.problems(config.node.advertised_host()) {
        tracing::warn!(
            certificate = %config.tls.cert_file.display(),
            "problem with this node's certificate: {problem}"
        );
    }
    let mut redis = RedisDoor::open(&config, &tls, &env).await?;
    let token_clients = Arc::new(Passwords::read(config.token_client_passwords()));
    if let Some(problem) = token_clients.problem() {
        return Err(RunError::TokenClients(problem));
    }
    // A node starts without it. The console then reports the problem at each login.
    let console_password = Arc::new(Passwords::read(config.console_passwords()));
    let access = open_access(&config, &key, &env)?;
    let (listener, lobby) = (SharedListener::new(listener), Lobby::default());
    // Boxed because the wrapper below would otherwise hold several copies of this large future.
    let start = Box::pin(Node::start(&config, &env, &store, &key, (&tls, &access), &lobby, process));
    let start = async {
        match &mut redis {
            Some(redis) => redis.listener.report_loading_during(start).await,
            None => start.await,
        }
    };
    let routes = while_starting(Routes::new(lobby.service()), env.spawn.clone());
    tokio::pin!(shutdown);
    let node = tokio::select! {
        started = serve_while(&listener, tls.clone(), routes, &config.transport, &env, start) => started?,
        // It may wait for others for long.
        () = &mut shutdown => return Ok(()),
    };
    tracing::info!(
        cluster = cluster_id, cluster_key = %key.fingerprint(), node = config.node.name, region = config.node.region,
        replica = %node.members.replica_id(), address = config.node.advertised(), "node is up"
    );
    if config.node.advertises_any_address() {
        let advertise = config.node.advertised();
        tracing::warn!(
            advertise,
            "other machines cannot connect to the advertised address; set node.advertise to this machine's \
             IP address or host name"
        );
    }
    // A process has one node.
    let _ = process.metrics.set(node.api.metrics());
    let _ = process.token_endpoints.set(node.api.token_endpoints(token_clients.clone()));
    let _ = process.console.set(Console::new(ConsoleParts {
        here: node.api.operations(),
        own: node.members.replica_id(),
        membership: node.members.watch(),
        channels: node.channels.clone(),
        logs: process.logs.clone(),
        password: console_password.clone(),
        viewers_need_login: config.api.metrics_need_login,
        access: access.clone(),
        env: env.clone(),
    }));
    let (engine, members, disk_failed) =
        (node.engine.clone(), node.members.clone(), process.disk_failed.clone());
    let watch_disk = async move {
        // Whichever part meets the failed disk first: without a write or a read of its own the engine would go on to
        // acknowledge buffered writes.
        tokio::select! {
            () = engine.failed() => {}
            failure = members.disk_failed() => engine.fail(&failure),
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
        requests: process.reload_requests.clone(),
    };
    let reload = node.endings.stopping.clone().run_until_cancelled_owned(reloader.run(loaded));
    env.spawn.spawn("run.reload", Box::pin(reload.map(drop)));
    let buffers = ClientBuffers::new(config.transport.client_buffer_bytes_max);
    if let Some(redis) = redis {
        redis.serve(&node, &config, &env, buffers.clone());
    }
    let close = node.endings.closing.clone().cancelled_owned();
    let (limits, admission) =
        (&config.transport, Arc::new(Gate { members: node.members.watch(), access, buffers }));
    let served = serve_members(Box::new(listener), tls, node.routes(), limits, &env, admission, close);
    let ended = node.supervise(served, shutdown, Duration::from_millis(config.api.drain_timeout_ms)).await;
    node.close().await;
    tracing::info!(node = config.node.name, "node has stopped");
    ended
}

/// What clients may do, by the file that the configuration names.
fn open_access(config: &Config, key: &ClusterKey, env: &Environment) -> Result<Arc<Access>, RunError> {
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

/// Where Redis clients come in, if they may.
struct RedisDoor {
    listener: RedisListener,
    passwords: Arc<Passwords>,
}

impl RedisDoor {
    /// Listens at once, so that a wrong setting is told before the node has started.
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
        let passwords = Arc::new(Passwords::read(config.redis_passwords()));
        match passwords.problem() {
            Some(problem) => Err(RunError::Redis(problem)),
            None => Ok(Some(Self { listener, passwords })),
        }
    }

    fn serve(self, node: &Node, config: &Config, env: &Environment, buffers: Arc<ClientBuffers>) {
        let parts = RedisParts {
            keys: node.api.service().keys().clone(),
            env: env.clone(),
            config: &config.redis,
            passwords: self.passwords,
            buffers,
        };
        let served = RedisServer::new(parts).serve(self.listener, node.endings.stopping.clone());
        env.spawn.spawn("redis.accept", Box::pin(served));
    }
}

/// The running parts of a node.
struct Node {
    channels: Arc<dyn PeerChannels>,
    engine: Arc<Engine>,
    members: Members,
    replication: Arc<Replication>,
    api: Api,
    readiness: Arc<Readiness>,
    endings: Endings,
}

impl Node {
    async fn start(
        config: &Config,
        env: &Environment,
        store: &Arc<dyn Store>,
        key: &ClusterKey,
        (tls, access): (&NodeTls, &Arc<Access>),
        lobby: &Lobby,
        process: &Process,
    ) -> Result<Self, RunError> {
        let routes = config.node.routes.clone();
        let channels: Arc<dyn PeerChannels> =
            Arc::new(TlsChannels::new(env.clone(), tls.clone(), config.transport.clone(), routes));
        let members = Members::start(
            local_node(config, key),
            config.membership.clone(),
            store.clone(),
            env.clone(),
            channels.clone(),
            lobby,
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
        let (readiness, endings) = (Arc::new(Readiness::default()), Endings::default());
        follow_readiness(
            members.replica_id(),
            membership.clone(),
            (engine.clock_verdicts(), replication.company()),
            &readiness,
            &endings.stopping,
            env,
        );
        follow_serving(&readiness, engine.clone(), replication.clone(), &endings.stopping, env);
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
            endings: endings.clone(),
            key_secret: key.session_secret(),
            tls: tls.clone(),
            tokens: Arc::new(Tokens::new(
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
        Ok(Self { channels, engine, members, replication, api, readiness, endings })
    }

    fn routes(&self) -> Routes {
        self.api
            .routes()
            .add_service(self.members.service())
            .add_service(self.replication.service(self.api.forwarded()))
    }

    /// Serves until the node is told to stop, or may not go on; then drains.
    async fn supervise(
        &self,
        served: impl Future<Output = Result<(), TransportError>>,
        shutdown: impl Future<Output = ()>,
        drain: Duration,
    ) -> Result<(), RunError> {
        let served = served.fuse();
        tokio::pin!(served);
        let verdict = tokio::select! {
            ended = &mut served => return Ok(ended?),
            verdict = self.members.stopped() => Err(RunError::Membership(verdict)),
            error = old_snapshot::watch(&self.engine, &self.members) => Err(error),
            () = shutdown => Ok(()),
        };
        self.readiness.set(false);
        self.replication.set_serving(false);
        self.endings.stopping.cancel();
        tokio::select! {
            // Who connects meanwhile is told to go elsewhere.
            _ = &mut served => {}
            drained = tokio::time::timeout(drain, self.drain()) => if drained.is_err() {
                tracing::warn!("requests were still in flight when the node stopped");
            }
        }
        // Links to other nodes keep their connections open until replication ends.
        self.replication.shutdown().await;
        self.endings.closing.cancel();
        // What is still open now is idle, or of a client that does not hang up.
        if !served.is_terminated() {
            let _ = tokio::time::timeout(CLOSE_TIMEOUT, served).await;
        }
        verdict
    }

    /// Lets callers and peers go without a call or a write that is lost on its way.
    async fn drain(&self) {
        self.api.idle().await;
        self.replication.handed_over().await;
        // From now on no peer passes calls on to this node, and streams of such calls end too.
        self.replication.shutdown().await;
        self.api.streams_ended().await;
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
        bootstrap: node.founds(),
        bootstrap_wait: node.bootstrap_wait(),
        seeds: node.seeds.clone(),
        key_fingerprint: Some(key.fingerprint()),
        key_file: config.keys.cluster_key_file.display().to_string(),
    }
}
