//! Accepts the connections of Redis clients: the connection limit and TLS.

use std::sync::Arc;
use std::time::Duration;

use sojourn_base::env::{Connection, Endpoints, Environment, Listener};
use sojourn_base::security::NodeTls;
use sojourn_base::transport::{EvictingSlots, Slot};
use sojourn_config::RedisConfig;
use tokio::io::AsyncWriteExt;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsAcceptor;

use super::address::Address;
use super::error::TOO_MANY_CLIENTS;

/// How long to wait after a failed accept (for example: out of file descriptors).
const ACCEPT_RETRY: Duration = Duration::from_millis(50);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Rejected clients that are sent an error concurrently. Further ones are disconnected without it.
const REJECTIONS_MAX: usize = 128;
const REJECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// The Redis port.
pub struct RedisListener {
    listener: Box<dyn Listener>,
    pub(super) env: Environment,
    /// `None` for plaintext.
    tls: Option<NodeTls>,
    slots: Arc<Semaphore>,
    rejection_slots: Arc<Semaphore>,
    /// The share of `slots` that connections may occupy before their login. `None` if there are no passwords.
    anonymous_slots: Option<Arc<EvictingSlots>>,
}

/// An accepted connection before its TLS handshake.
pub(super) struct Incoming {
    stream: Box<dyn Connection>,
    endpoints: Endpoints,
    tls: Option<NodeTls>,
    slot: OwnedSemaphorePermit,
    anonymous_slots: Option<Arc<EvictingSlots>>,
}

/// A connection that is ready for commands.
pub(super) struct Established {
    pub(super) stream: Box<dyn Connection>,
    /// This node's address as the client knows it.
    pub(super) address: Address,
    /// The client's address.
    pub(super) peer: String,
    /// Held until the client logs in.
    pub(super) anonymous: Option<Slot>,
    /// Counts against the connection limit until it is dropped.
    pub(super) _slot: OwnedSemaphorePermit,
}

impl RedisListener {
    /// Applies the settings to a bound socket.
    #[must_use]
    pub fn new(listener: Box<dyn Listener>, config: &RedisConfig, tls: &NodeTls, env: &Environment) -> Self {
        Self {
            listener,
            env: env.clone(),
            tls: config.tls.then(|| tls.clone()),
            slots: Arc::new(Semaphore::new(config.connections_max)),
            rejection_slots: Arc::new(Semaphore::new((config.connections_max / 8).clamp(8, REJECTIONS_MAX))),
            anonymous_slots: config
                .has_password()
                .then(|| EvictingSlots::new((config.connections_max / 2).max(16))),
        }
    }

    /// Waits for the next connection. Returns `None` if it was rejected because of the connection limit.
    pub(super) async fn accept(&mut self) -> Option<Incoming> {
        let (stream, endpoints) = loop {
            match self.listener.accept().await {
                Ok(accepted) => break accepted,
                Err(error) => {
                    sojourn_base::warn!(%error, "cannot accept a Redis connection");
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        };
        let incoming = |slot, anonymous_slots| Incoming {
            stream,
            endpoints,
            tls: self.tls.clone(),
            slot,
            anonymous_slots,
        };
        if let Ok(slot) = self.slots.clone().try_acquire_owned() {
            return Some(incoming(slot, self.anonymous_slots.clone()));
        }
        let rejection = incoming(self.rejection_slots.clone().try_acquire_owned().ok()?, None).reject();
        let rejection = async { _ = tokio::time::timeout(REJECTION_TIMEOUT, rejection).await };
        self.env.spawn.spawn("redis.rejection", Box::pin(rejection));
        None
    }
}

impl Incoming {
    /// Completes the TLS handshake, if there is one.
    pub(super) async fn establish(self) -> Option<Established> {
        let Self { stream, endpoints: Endpoints { peer, local }, tls, slot, anonymous_slots } = self;
        let mut address = Address::parse(&local)?;
        let anonymous = match anonymous_slots {
            Some(slots) => Some(slots.acquire().await),
            None => None,
        };
        let Some(tls) = tls else {
            return Some(Established { stream, address, peer, anonymous, _slot: slot });
        };
        let handshake = TlsAcceptor::from(tls.server_for_anyone()).accept(stream);
        let evicted = anonymous.as_ref().map(|slot| slot.evicted.clone()).unwrap_or_default();
        let stream =
            evicted.run_until_cancelled(tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake)).await?.ok()?;
        let stream = stream
            .inspect_err(|error| sojourn_base::debug!(%error, "TLS handshake with a Redis client failed"))
            .ok()?;
        // The client has verified the certificate for this name. It may not be valid for the IP address.
        if let Some(name) = stream.get_ref().1.server_name() {
            name.clone_into(&mut address.host);
        }
        Some(Established { stream: Box::new(stream), address, peer, anonymous, _slot: slot })
    }

    async fn reject(self) -> Option<()> {
        let Established { mut stream, _slot, .. } = self.establish().await?;
        stream.write_all(format!("-{TOO_MANY_CLIENTS}\r\n").as_bytes()).await.ok()?;
        stream.shutdown().await.ok()?;
        // Closing with unread input would reset the connection, and the client could lose the error.
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.ok().map(drop)
    }
}
