//! Accepts Redis connections, enforces the connection limit, and performs the TLS handshake.

use std::sync::Arc;
use std::time::Duration;

use sojourn_base::env::{Connection, ConnectionAddresses, Environment, Listener};
use sojourn_base::security::NodeTls;
use sojourn_base::transport::{ConnectionSlot, LruConnectionSlots};
use sojourn_config::RedisConfig;
use tokio::io::AsyncWriteExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsAcceptor;

use super::address::HostPort;
use super::error::TOO_MANY_CLIENTS_ERROR;

/// The delay before `accept` is retried after an error, which can occur if the process runs out of file
/// descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of rejected connections that the node keeps open concurrently in order to send them the
/// "max number of clients reached" error. Further rejected connections are closed without a reply.
const OPEN_REJECTED_CONNECTIONS_MAX: usize = 128;
const REJECTION_REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// The listener on the Redis port. It enforces the connection limit and, if configured, TLS.
pub struct RedisListener {
    /// The listening socket, or `None` while the port is closed.
    listener: Option<Box<dyn Listener>>,
    address: String,
    pub(super) env: Environment,
    /// The TLS configuration, or `None` if the port accepts plaintext connections.
    tls: Option<NodeTls>,
    connection_slots: Arc<Semaphore>,
    rejection_reply_task_limiter: Arc<Semaphore>,
    /// Limits the number of connections that have not authenticated yet. `None` if no passwords are
    /// configured.
    unauthenticated_connection_slots: Option<Arc<LruConnectionSlots>>,
}

/// An accepted connection before its TLS handshake.
pub(super) struct IncomingConnection {
    stream: Box<dyn Connection>,
    addresses: ConnectionAddresses,
    tls: Option<NodeTls>,
    connection_slot: OwnedSemaphorePermit,
    unauthenticated_connection_slots: Option<Arc<LruConnectionSlots>>,
}

/// A connection that is ready for commands.
pub(super) struct EstablishedConnection {
    pub(super) stream: Box<dyn Connection>,
    /// The address that the client used to reach this node.
    pub(super) local_address: HostPort,
    pub(super) peer_address: String,
    /// The permit that counts this connection against the limit on unauthenticated connections. It is
    /// released when the client authenticates. `None` if that limit does not apply.
    pub(super) unauthenticated_connection_slot: Option<ConnectionSlot>,
    /// Counts the connection against `redis.connections_max` until the permit is dropped.
    pub(super) _connection_slot: OwnedSemaphorePermit,
}

impl RedisListener {
    /// Wraps a bound socket with the connection limit and the TLS setting from `config`.
    #[must_use]
    pub fn new(listener: Box<dyn Listener>, config: &RedisConfig, tls: &NodeTls, env: &Environment) -> Self {
        Self {
            listener: Some(listener),
            address: config.listen.clone(),
            env: env.clone(),
            tls: config.tls.then(|| tls.clone()),
            connection_slots: Arc::new(Semaphore::new(config.connections_max)),
            rejection_reply_task_limiter: Arc::new(Semaphore::new(
                (config.connections_max / 8).clamp(8, OPEN_REJECTED_CONNECTIONS_MAX),
            )),
            unauthenticated_connection_slots: config
                .has_password()
                .then(|| LruConnectionSlots::new((config.connections_max / 2).max(16))),
        }
    }

    /// Closes the port, so that the operating system refuses new connections. Open connections are not
    /// affected.
    pub(super) fn close(&mut self) {
        self.listener = None;
    }

    pub(super) fn is_closed(&self) -> bool {
        self.listener.is_none()
    }

    /// Binds the port again after [`Self::close`].
    pub(super) async fn reopen(&mut self) -> std::io::Result<()> {
        self.listener = Some(self.env.network.listen(&self.address).await?);
        Ok(())
    }

    /// Waits for the next connection. Returns `None` if it was rejected because of the connection limit.
    /// Never completes while the port is closed.
    pub(super) async fn accept(&mut self) -> Option<IncomingConnection> {
        let Some(listener) = &mut self.listener else { return std::future::pending().await };
        let (stream, addresses) = loop {
            match listener.accept().await {
                Ok(accepted) => break accepted,
                Err(error) => {
                    sojourn_base::warn!(%error, "cannot accept a Redis connection");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        };
        let incoming = |connection_slot, unauthenticated_connection_slots| IncomingConnection {
            stream,
            addresses,
            tls: self.tls.clone(),
            connection_slot,
            unauthenticated_connection_slots,
        };
        if let Ok(connection_slot) = self.connection_slots.clone().try_acquire_owned() {
            return Some(incoming(connection_slot, self.unauthenticated_connection_slots.clone()));
        }
        // Send the error from a separate task, so that a slow client cannot block the accept loop.
        let rejection = incoming(self.rejection_reply_task_limiter.clone().try_acquire_owned().ok()?, None)
            .reject_with_too_many_clients();
        let rejection = async { _ = tokio::time::timeout(REJECTION_REPLY_TIMEOUT, rejection).await };
        self.env.spawn.spawn("redis.rejection", Box::pin(rejection));
        None
    }
}

impl IncomingConnection {
    /// Performs the TLS handshake if TLS is enabled. Returns `None` if the handshake fails or times out, or
    /// if the connection is closed to make room for a newer unauthenticated connection.
    pub(super) async fn establish(self) -> Option<EstablishedConnection> {
        let Self {
            stream,
            addresses: ConnectionAddresses { peer_address, local_address: local },
            tls,
            connection_slot,
            unauthenticated_connection_slots,
        } = self;
        let mut local_address = HostPort::parse(&local)?;
        let unauthenticated_connection_slot = match unauthenticated_connection_slots {
            Some(slots) => Some(slots.acquire().await),
            None => None,
        };
        let Some(tls) = tls else {
            return Some(EstablishedConnection {
                stream,
                local_address,
                peer_address,
                unauthenticated_connection_slot,
                _connection_slot: connection_slot,
            });
        };
        let handshake = TlsAcceptor::from(tls.server_config_without_client_auth()).accept(stream);
        let evicted = unauthenticated_connection_slot
            .as_ref()
            .map(|connection_slot| connection_slot.eviction_token.clone())
            .unwrap_or_default();
        let stream = evicted
            .run_until_cancelled(tokio::time::timeout(TLS_HANDSHAKE_TIMEOUT, handshake))
            .await?
            .ok()?;
        let stream = stream
            .inspect_err(|error| sojourn_base::debug!(%error, "TLS handshake with a Redis client failed"))
            .ok()?;
        // Prefer the SNI name: the client has verified the certificate for that name, but the certificate may
        // not cover the IP address.
        if let Some(name) = stream.get_ref().1.server_name() {
            name.clone_into(&mut local_address.host);
        }
        Some(EstablishedConnection {
            stream: Box::new(stream),
            local_address,
            peer_address,
            unauthenticated_connection_slot,
            _connection_slot: connection_slot,
        })
    }

    async fn reject_with_too_many_clients(self) -> Option<()> {
        let EstablishedConnection { mut stream, _connection_slot, .. } = self.establish().await?;
        stream.write_all(format!("-{TOO_MANY_CLIENTS_ERROR}\r\n").as_bytes()).await.ok()?;
        stream.shutdown().await.ok()?;
        // Drain the input first. Closing a socket with unread input resets the connection, and the client
        // could lose the error.
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.ok().map(drop)
    }
}
