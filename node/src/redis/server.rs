//! Takes connections of Redis clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::sync::broadcast::error::RecvError;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::channels::Channels;
use super::connection::{Connection, Shared};
use super::keyspace::Keyspace;
use super::protocol::Limits;
use super::script::Scripts;
use crate::api::Calls;
use crate::config::RedisConfig;
use crate::env::{self, Environment, Listener};
use crate::security::NodeTls;

/// How long to wait after a failed accept (for example: out of file descriptors).
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
/// How often keys are looked for that have expired, for clients that want to be told.
const EXPIRY_LOOK: Duration = Duration::from_millis(100);
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// A session has at most a megabyte; the rest is for `MSET`.
const COMMAND: Limits = Limits { parts_max: 64 << 10, bytes_max: 8 << 20, commands_max: 64 };

/// What the server is built on.
pub struct RedisParts<'a> {
    /// Makes the calls.
    pub calls: Calls,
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
        let RedisParts { calls, env, tls, config, password, users } = parts;
        let channels = Arc::new(Channels::new(calls.clone()));
        let keyspace = Keyspace::new(calls, env.clock.clone(), config, channels.clone());
        let scripts = Scripts::default();
        Self {
            shared: Arc::new(Shared { keyspace, channels, scripts, password, users, limits: COMMAND }),
            env,
            tls: config.tls.then_some(tls),
            room: Arc::new(Semaphore::new(config.connections_max)),
        }
    }

    /// Takes connections until the node stops.
    pub async fn serve(self, mut listener: Box<dyn Listener>, stopping: CancellationToken) {
        let (shared, until) = (self.shared.clone(), stopping.clone());
        let expiries = async move {
            while until.run_until_cancelled(tokio::time::sleep(EXPIRY_LOOK)).await.is_some() {
                shared.channels.look();
                shared.keyspace.tell_expired().await;
            }
        };
        let (shared, until, mut told) =
            (self.shared.clone(), stopping.clone(), self.shared.keyspace.broadcasts());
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
