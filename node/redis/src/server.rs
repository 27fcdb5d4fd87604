//! The Redis server of a running node: its shared state, its connections and its background tasks.

use std::sync::Arc;
use std::time::Duration;

use sojourn_base::env::Environment;
use sojourn_base::security::Passwords;
use sojourn_base::transport::ClientBuffers;
use sojourn_config::RedisConfig;
use sojourn_service::service::keys::Keys;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use super::channels::Channels;
use super::client::{Client, DATABASES, Shared};
use super::commands::COMMANDS;
use super::connection::Connection;
use super::discards::DiscardLog;
use super::events::Events;
use super::listener::{Incoming, RedisListener};
use super::protocol::Limits;
use super::rules::Rules;
use super::script::{Scripts, Slots};
use super::stats::Stats;

/// How often the server checks whether the node has stopped being ready.
const READINESS_INTERVAL: Duration = Duration::from_millis(100);
/// The interval of the periodic maintenance, which includes emitting `expired` events.
const UPKEEP_INTERVAL: Duration = Duration::from_millis(100);
/// The command size limits for authenticated clients. A key stores at most 1 MiB, but `MSET` can write
/// several keys.
const COMMAND: Limits = Limits { parts_max: 64 << 10, bytes_max: 8 << 20, commands_max: 64 };

/// The dependencies and configuration that the Redis server is created from.
pub struct RedisParts<'a> {
    /// The request service that reads and writes Redis keys.
    pub keys: Arc<Keys>,
    /// The clock and the task spawner.
    pub env: Environment,
    /// The `[redis]` section of the node's configuration.
    pub config: &'a RedisConfig,
    /// The passwords by user name. The common password is stored under the empty name. If there are no
    /// passwords, clients do not need to authenticate.
    pub passwords: Arc<Passwords>,
    /// The memory budget of all client connections.
    pub buffers: Arc<ClientBuffers>,
}

/// The server that handles a node's Redis connections.
pub struct RedisServer {
    shared: Arc<Shared>,
    env: Environment,
}

impl RedisServer {
    /// Creates the server and the state that all of its connections share.
    #[must_use]
    pub fn new(parts: RedisParts<'_>) -> Self {
        let RedisParts { keys, env, config, passwords, buffers } = parts;
        keys.counters().redis().register_commands(COMMANDS.iter().map(|command| command.name));
        let channels = Arc::new(Channels::new(keys.replication().clone()));
        let namespace = |database| match database {
            0 => config.namespace.clone(),
            _ => format!("{}.{database}", config.namespace),
        };
        let shared = Shared {
            keys,
            env: env.clone(),
            rules: Rules::new(&config.prefixes),
            families: parking_lot::Mutex::default(),
            discards: DiscardLog::default(),
            namespaces: (0..DATABASES).map(namespace).collect(),
            events: Events::new(channels.clone()),
            channels,
            scripts: Scripts::default(),
            script_slots: Slots::default(),
            passwords,
            buffers,
            limits: COMMAND,
            http_requests: 0.into(),
            config: config.clone(),
            stats: Stats::new(env.clock.monotonic()),
        };
        Self { shared: Arc::new(shared), env }
    }

    /// Starts the background tasks, and accepts connections until `stopping` is canceled.
    pub async fn serve(self, mut listener: RedisListener, stopping: CancellationToken) {
        let receive = stopping.clone().run_until_cancelled_owned(receive_broadcasts(self.shared.clone()));
        self.env.spawn.spawn("redis.broadcasts", Box::pin(async { receive.await.unwrap_or_default() }));
        let keys = self.shared.keys.clone();
        let switch = stopping.clone().run_until_cancelled_owned(async move { keys.switch_format().await });
        self.env.spawn.spawn("redis.format", Box::pin(async { switch.await.unwrap_or_default() }));
        self.env.spawn.spawn("redis.expiries", Box::pin(run_upkeep(self.shared.clone(), stopping.clone())));
        self.accept(&mut listener, &stopping).await;
    }

    async fn accept(&self, listener: &mut RedisListener, stopping: &CancellationToken) {
        let mut disconnect = stopping.child_token();
        let mut was_ready = false;
        let mut readiness_checks = tokio::time::interval(READINESS_INTERVAL);
        readiness_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut id = 0;
        loop {
            let incoming = tokio::select! {
                biased;
                () = stopping.cancelled() => return,
                _ = readiness_checks.tick() => None,
                incoming = listener.accept() => {
                    if incoming.is_none() {
                        self.shared.report_rejection("");
                    }
                    incoming
                }
            };
            let is_ready = self.shared.check_ready().is_ok();
            // Disconnect all clients when the node stops being ready, because clients and load balancers fail
            // over only when they reconnect.
            if was_ready && !is_ready {
                std::mem::replace(&mut disconnect, stopping.child_token()).cancel();
            }
            was_ready = is_ready;
            if let Some(incoming) = incoming {
                id += 1;
                self.spawn_connection(incoming, id, disconnect.clone());
            }
        }
    }

    fn spawn_connection(&self, incoming: Incoming, id: i64, disconnect: CancellationToken) {
        let shared = self.shared.clone();
        let serve = async move {
            let counters = shared.keys.counters().redis();
            counters.connection_opened();
            if let Some(established) = incoming.establish().await {
                Connection::serve(shared.clone(), id, established, disconnect).await;
            }
            counters.connection_closed();
        };
        self.env.spawn.spawn("redis.connection", Box::pin(serve));
    }
}

/// Delivers pub/sub messages from other nodes to this node's subscribers.
async fn receive_broadcasts(shared: Arc<Shared>) {
    let mut broadcasts = shared.keys.replication().broadcasts();
    loop {
        match broadcasts.recv().await {
            Ok(queued) => shared.channels.hear(queued.broadcast, &shared.namespaces),
            // Pub/sub delivers at most once, so missed messages stay lost.
            Err(RecvError::Lagged(_)) => {}
            Err(RecvError::Closed) => return,
        }
    }
}

async fn run_upkeep(shared: Arc<Shared>, stopping: CancellationToken) {
    let internal = Client::new(shared.clone(), shared.keys.internal_caller());
    while stopping.run_until_cancelled(tokio::time::sleep(UPKEEP_INTERVAL)).await.is_some() {
        shared.channels.look();
        let families = shared.families.lock().largest();
        shared.keys.counters().redis().set_unprotected_families(families);
        shared.events.emit_expired(&internal).await;
    }
}
