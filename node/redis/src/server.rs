//! The Redis server of a running node: its shared state, its connections and its background tasks.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use sojourn_base::env::Environment;
use sojourn_base::security::PasswordStore;
use sojourn_base::transport::ClientBufferBudget;
use sojourn_config::RedisConfig;
use sojourn_service::internal::readiness::Verdict;
use sojourn_service::service::keys::RedisKeyService;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::channels::PubSubBroker;
use super::client::{ClientContext, SharedServerState};
use super::commands::COMMANDS;
use super::connection::{Connection, handshake_deadline};
use super::discards::WriteAfterLogoutReporter;
use super::events::{KeyEventNotifier, report_ended_sessions};
use super::keyspace::DATABASE_COUNT;
use super::listener::{IncomingConnection, RedisListener};
use super::protocol::CommandLimits;
use super::rules::CurrentRules;
use super::script::{ScriptCache, ScriptConcurrencyLimiter};
use super::sparse_collections::SparseCollections;
use super::stats::ServerInfoStats;
use super::unfinished_logouts::{UnfinishedLogouts, complete_logouts};
use super::usage::{UsageGathering, WriteSampler};

/// How often the server checks the node's readiness, in addition to being notified of changes.
const READINESS_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node keeps serving after its departure notice, so that Sentinel clients can switch first.
const CLIENT_SWITCH_DURATION: Duration = Duration::from_millis(300);
/// How long the port stays closed after the node stops being ready. Until its health check fails, a load
/// balancer sends reconnecting clients back here. Balancers and clients retry a refused connection, whereas
/// `LOADING` would fail the application's command.
const PORT_CLOSED_DURATION: Duration = Duration::from_secs(15);
/// How often the server runs its periodic tasks. They advance the pub/sub timers, emit `expired`
/// notifications, and update the warnings about the keys and commands in use.
const MAINTENANCE_INTERVAL: Duration = Duration::from_millis(100);
/// The command size limits for authenticated clients. They exceed the maximum size of one key (1 MiB),
/// because `MSET` can write several keys.
const AUTHENTICATED_COMMAND_LIMITS: CommandLimits = CommandLimits {
    arguments_per_command_max: 64 << 10,
    bytes_per_command_max: 8 << 20,
    read_ahead_commands_max: 64,
};

/// The dependencies and configuration that the Redis server is created from.
pub struct RedisServerDependencies<'a> {
    /// The request service that reads and writes Redis keys.
    pub redis_key_service: Arc<RedisKeyService>,
    /// The clock and the task spawner.
    pub env: Environment,
    /// The `[redis]` section of the node's configuration.
    pub config: &'a RedisConfig,
    /// The passwords by user name. The default user's password (`redis.password_file`) is stored under the
    /// empty name. If there are no passwords, clients do not need to authenticate.
    pub passwords: Arc<PasswordStore>,
    /// The memory budget that the input and reply buffers of all client connections share.
    pub client_buffer_budget: Arc<ClientBufferBudget>,
}

/// The server that handles a node's Redis connections.
pub struct RedisServer {
    server_state: Arc<SharedServerState>,
    env: Environment,
    open_connections: TaskTracker,
}

impl RedisServer {
    /// Creates the server and the state that all of its connections share.
    #[must_use]
    pub fn new(parts: RedisServerDependencies<'_>) -> Self {
        Self::with_verdicts(parts, watch::channel(Verdict::default()).1)
    }

    /// Unstable. Creates a server that follows the node's readiness verdict. Without one, it is ready whenever
    /// the key service is.
    #[doc(hidden)]
    #[must_use]
    pub fn with_verdicts(parts: RedisServerDependencies<'_>, verdicts: watch::Receiver<Verdict>) -> Self {
        let RedisServerDependencies { redis_key_service, env, config, passwords, client_buffer_budget } =
            parts;
        redis_key_service.counters().redis().register_commands(COMMANDS.iter().map(|command| command.name));
        let pubsub_broker = Arc::new(PubSubBroker::new(redis_key_service.replication().clone()));
        let namespace = |database| match database {
            0 => config.namespace.clone(),
            _ => format!("{}.{database}", config.namespace),
        };
        let shared = SharedServerState {
            key_rules: CurrentRules::new(config, redis_key_service.access_control().clone()),
            key_service: redis_key_service,
            env: env.clone(),
            write_sampler: WriteSampler::default(),
            usage_gathering: UsageGathering::default(),
            abandoned_expirations: 0.into(),
            write_after_logout_reporter: WriteAfterLogoutReporter::default(),
            namespace_by_database: (0..DATABASE_COUNT).map(namespace).collect(),
            key_event_notifier: KeyEventNotifier::new(pubsub_broker.clone(), env.clock.clone()),
            pubsub_broker,
            script_cache: Arc::new(ScriptCache::default()),
            script_limiter: ScriptConcurrencyLimiter::default(),
            passwords,
            client_buffer_budget,
            command_limits: AUTHENTICATED_COMMAND_LIMITS,
            rejected_http_request_count: 0.into(),
            config: config.clone(),
            info_command_stats: ServerInfoStats::new(env.clock.monotonic()),
            verdicts,
            is_moving_clients: false.into(),
            announcements: parking_lot::Mutex::default(),
            sentinels: parking_lot::Mutex::default(),
            could_be_master: false.into(),
            exchange_incomplete_since: parking_lot::Mutex::default(),
            unfinished_logouts: UnfinishedLogouts::default(),
            sparse_collections: SparseCollections::default(),
        };
        let server_state = Arc::new(shared);
        server_state.key_service.share_scripts(server_state.script_cache.clone());
        server_state.key_service.set_expiry_standby(server_state.key_event_notifier.standby.clone());
        server_state.key_service.set_command_executor(&server_state);
        server_state.key_service.replication().set_redis_peer_handler(&server_state);
        Self { server_state, env, open_connections: TaskTracker::new() }
    }

    /// Starts the background tasks, and accepts connections until `stopping` is canceled. It then closes the
    /// port, and completes when every connection has closed gracefully.
    ///
    /// The future is boxed so that the caller's crate does not compile the request path again.
    pub fn serve(self, listener: RedisListener, stopping: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(self.spawn_tasks_and_accept(listener, stopping))
    }

    async fn spawn_tasks_and_accept(self, mut listener: RedisListener, stopping: CancellationToken) {
        // Subscribers keep receiving messages until their connections have closed.
        let closed = CancellationToken::new();
        let stop_workers = closed.clone().drop_guard();
        self.env.spawn.spawn_worker_until(
            "redis.neighbors",
            &closed,
            self.server_state.clone().update_neighbors(),
        );
        self.env.spawn.spawn_worker_until(
            "redis.logouts",
            &closed,
            complete_logouts(self.server_state.clone()),
        );
        self.env.spawn.spawn_worker_until(
            "redis.shrinking",
            &closed,
            shrink_collections(self.server_state.clone()),
        );
        self.env.spawn.spawn_worker_until(
            "redis.endings",
            &closed,
            report_ended_sessions(self.server_state.clone()),
        );
        self.env.spawn.spawn_worker_until(
            "redis.standby",
            &closed,
            self.server_state.clone().exchange_expiry_queues(),
        );
        self.env.spawn.spawn_worker_until(
            "redis.timers",
            &closed,
            run_maintenance_loop(self.server_state.clone()),
        );
        self.env.spawn.spawn_worker(
            "redis.expiries",
            closed.clone(),
            Box::pin(run_expiry_loop(self.server_state.clone(), closed)),
        );
        self.run_accept_loop(&mut listener, &stopping).await;
        self.open_connections.close();
        self.open_connections.wait().await;
        drop(stop_workers);
        self.server_state.hand_over_expiry_queue().await;
    }

    /// Accepts connections until `stopping` is canceled, and then closes the port and the connections.
    ///
    /// Also closes them when the node stops being ready, because clients and load balancers fail over only
    /// when they reconnect. Sentinel clients are moved first. The port closes next, so that no client
    /// reconnects to this node.
    async fn run_accept_loop(&self, listener: &mut RedisListener, stopping: &CancellationToken) {
        let shared = &self.server_state;
        let keys = &shared.key_service;
        let mut verdicts = shared.verdicts.clone();
        let mut readiness = keys.watch_readiness();
        let mut readiness_checks = tokio::time::interval(READINESS_CHECK_INTERVAL);
        readiness_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut disconnect = CancellationToken::new();
        // Whether the node has been ready since it last closed its connections.
        let mut has_clients = false;
        let mut is_stopping = false;
        let mut close_at = None;
        let mut reopen_at = Duration::ZERO;
        let mut has_reopen_failed = false;
        let mut id = 0;
        loop {
            tokio::select! {
                biased;
                () = stopping.cancelled(), if !is_stopping => is_stopping = true,
                Ok(()) = verdicts.changed() => {}
                Ok(()) = readiness.changed() => {}
                _ = readiness_checks.tick() => {}
                incoming = listener.accept() => match incoming {
                    Some(incoming) => {
                        id += 1;
                        self.spawn_connection(incoming, id, disconnect.clone());
                    }
                    None => self.server_state.report_rejected_connection(""),
                },
            }
            let is_ready = shared.is_ready() && !is_stopping;
            let must_close = is_stopping || !keys.is_ready() || verdicts.borrow().disconnects_clients();
            let now = self.env.clock.monotonic();
            has_clients |= is_ready;
            close_at = (has_clients && must_close)
                .then(|| close_at.unwrap_or_else(|| now + self.start_moving_clients()));
            let is_close_due = close_at.take_if(|at| now >= *at).is_some();
            if is_stopping && close_at.is_none() {
                break;
            }
            if is_close_due {
                has_clients = false;
                listener.close();
                std::mem::take(&mut disconnect).cancel();
                reopen_at = now + PORT_CLOSED_DURATION;
            } else if listener.is_closed() && (is_ready || now >= reopen_at) {
                let reopened = listener.reopen().await;
                if let (Err(error), false) = (&reopened, has_reopen_failed) {
                    sojourn_base::error!(%error, "cannot reopen the Redis port (redis.listen); will retry");
                }
                has_reopen_failed = reopened.is_err();
            }
            keys.set_has_admitted_clients(
                has_clients || listener.is_closed() && !self.open_connections.is_empty(),
            );
            shared.is_moving_clients.store(close_at.is_some() || listener.is_closed(), Ordering::Relaxed);
            shared.announce_master_if_due();
        }
        listener.close();
        disconnect.cancel();
    }

    /// Directs Sentinel clients to the other nodes, and returns how long to keep serving them.
    fn start_moving_clients(&self) -> Duration {
        let shared = &self.server_state;
        shared.is_moving_clients.store(true, Ordering::Relaxed);
        shared.send_departure_notice();
        let can_run_commands =
            shared.key_service.is_ready() || shared.key_service.is_forwarding_while_drained();
        let has_successor = !shared.verdicts.borrow().region.in_sync_peers.is_empty();
        if can_run_commands && has_successor && !self.open_connections.is_empty() {
            CLIENT_SWITCH_DURATION
        } else {
            Duration::ZERO
        }
    }

    fn spawn_connection(&self, incoming: IncomingConnection, id: i64, disconnect: CancellationToken) {
        let shared = self.server_state.clone();
        let tracked = self.open_connections.token();
        let serve = async move {
            let counters = shared.key_service.counters().redis();
            counters.record_connection_opened();
            let established = tokio::select! {
                biased;
                established = incoming.establish() => established,
                () = handshake_deadline(&disconnect) => None,
            };
            if let Some(established) = established {
                Connection::serve(shared.clone(), id, established, disconnect).await;
            }
            counters.record_connection_closed();
            drop(tracked);
        };
        self.env.spawn.spawn("redis.connection", Box::pin(serve));
    }
}

async fn run_maintenance_loop(shared: Arc<SharedServerState>) {
    loop {
        tokio::time::sleep(MAINTENANCE_INTERVAL).await;
        shared.pubsub_broker.advance_timers();
        if !shared.is_ready() {
            shared.pubsub_broker.assume_remote_subscribers();
        }
        let counters = shared.key_service.counters().redis();
        shared.write_sampler.refresh(&shared.key_rules, counters, shared.env.clock.monotonic());
    }
}

/// Runs as a task of its own, because a burst of expiries can take longer than a subscriber's announcement lasts.
async fn run_expiry_loop(shared: Arc<SharedServerState>, stopping: CancellationToken) {
    let internal_client = ClientContext::new(shared.clone(), shared.key_service.internal_caller());
    let mut partitioned_at = None;
    while stopping.run_until_cancelled(tokio::time::sleep(MAINTENANCE_INTERVAL)).await.is_some() {
        shared.key_event_notifier.emit_expired_events(&internal_client, &mut partitioned_at).await;
    }
}

async fn shrink_collections(shared: Arc<SharedServerState>) {
    shared.sparse_collections.shrink_continually(&shared.key_service, &shared.namespace_by_database).await;
}
