//! Takes connections of Redis clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::sync::broadcast::error::RecvError;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::channels::Channels;
use super::client::{Client, DATABASES, Shared};
use super::commands::COMMANDS;
use super::connection::Connection;
use super::discards::DiscardLog;
use super::events::Events;
use super::protocol::Limits;
use super::rules::Rules;
use super::script::Scripts;
use crate::config::RedisConfig;
use crate::env::{self, Environment, Listener};
use crate::security::NodeTls;
use crate::service::keys::Keys;

/// How long to wait after a failed accept (for example: out of file descriptors).
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// How often keys are looked for that have expired, for clients that want to be told.
const EXPIRY_LOOK: Duration = Duration::from_millis(100);
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// A session has at most a megabyte; the rest is for `MSET`.
const COMMAND: Limits = Limits { parts_max: 64 << 10, bytes_max: 8 << 20, commands_max: 64 };

/// What the server is built on.
pub struct RedisParts<'a> {
    /// The request service for keys.
    pub keys: Arc<Keys>,
    /// The seams.
    pub env: Environment,
    /// The node's certificate.
    pub tls: NodeTls,
    /// The settings.
    pub config: &'a RedisConfig,
    /// The password, if clients need one.
    pub password: Option<String>,
    /// Users with passwords of their own.
    pub users: BTreeMap<String, String>,
}

/// Answers Redis clients.
pub struct RedisServer {
    shared: Arc<Shared>,
    env: Environment,
    /// None: TLS is not spoken.
    tls: Option<NodeTls>,
    room: Arc<Semaphore>,
}

impl RedisServer {
    /// Ties the parts together.
    #[must_use]
    pub fn new(parts: RedisParts<'_>) -> Self {
        let RedisParts { keys, env, tls, config, password, users } = parts;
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
            password,
            users,
            limits: COMMAND,
        };
        Self {
            shared: Arc::new(shared),
            env,
            tls: config.tls.then_some(tls),
            room: Arc::new(Semaphore::new(config.connections_max)),
        }
    }

    /// Takes connections until the node stops.
    pub async fn serve(self, mut listener: Box<dyn Listener>, stopping: CancellationToken) {
        let (shared, until) = (self.shared.clone(), stopping.clone());
        let expiries = async move {
            let internal = Client::new(shared.clone(), shared.keys.internal_caller());
            while until.run_until_cancelled(tokio::time::sleep(EXPIRY_LOOK)).await.is_some() {
                shared.channels.look();
                let families = shared.families.lock().largest();
                shared.keys.counters().redis().set_unprotected_families(families);
                shared.events.emit_expired(&internal).await;
            }
        };
        let (shared, until, mut told) =
            (self.shared.clone(), stopping.clone(), self.shared.keys.replication().broadcasts());
        let hear = async move {
            loop {
                match until.run_until_cancelled(told.recv()).await {
                    Some(Ok(broadcast)) => shared.channels.hear(broadcast),
                    // This node was too slow: what it has missed is lost, as for any client.
                    Some(Err(RecvError::Lagged(_))) => {}
                    Some(Err(RecvError::Closed)) | None => return,
                }
            }
        };
        self.env.spawn.spawn("redis.broadcasts", Box::pin(hear));
        self.env.spawn.spawn("redis.expiries", Box::pin(expiries));
        let mut id = 0;
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = stopping.cancelled() => return,
            };
            let stream = match accepted {
                Ok((stream, _)) => stream,
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a Redis client");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                    continue;
                }
            };
            let Ok(room) = self.room.clone().try_acquire_owned() else {
                tracing::warn!("a Redis client was refused: redis.connections_max are connected");
                continue;
            };
            id += 1;
            let connection = Connection::new(self.shared.clone(), id);
            let (tls, stopping) = (self.tls.clone(), stopping.clone());
            let serve = async move {
                let _room = room;
                if let Some(stream) = secured(stream, tls).await {
                    connection.serve(stream, stopping).await;
                }
            };
            self.env.spawn.spawn("redis.connection", Box::pin(serve));
        }
    }
}

async fn secured(stream: Box<dyn env::Connection>, tls: Option<NodeTls>) -> Option<Box<dyn env::Connection>> {
    let Some(tls) = tls else { return Some(stream) };
    let shaken = TlsAcceptor::from(tls.server_for_anyone()).accept(stream);
    match tokio::time::timeout(HANDSHAKE_MAX, shaken).await {
        Ok(Ok(stream)) => Some(Box::new(stream)),
        Ok(Err(error)) => {
            tracing::debug!(%error, "a Redis client gave up its TLS handshake");
            None
        }
        Err(_) => None,
    }
}
