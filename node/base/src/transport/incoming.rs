//! Accepts connections and runs their TLS handshakes concurrently, with a timeout and a concurrency limit.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::select_all;
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;

use super::admission::AdmissionPolicy;
use super::buffers::{ConnectionMemoryAccount, UnauthenticatedBufferBudget};
use super::closable::ClosableStream;
use super::connection_limiter::{ConnectionLimiter, ConnectionPermit};
use super::limits::TransportLimits;
use super::slots::LruConnectionSlots;
use super::write_timeout::WriteTimeoutStream;
use crate::env::{Connection, ConnectionAddresses, Environment, Listener};
use crate::security::certificate::CertificateInfo;
use crate::security::revocations::CertificateRegistry;
use crate::security::{IdentityError, NodeTls, PeerIdentity};

/// How long to wait after `accept` fails, for example because the process has run out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long a connection stays open if its certificate has no valid identity.
const UNAUTHENTICATED_CONNECTION_AGE_MAX: Duration = Duration::from_secs(30);
/// How long a new connection with a revoked certificate stays open, so that its requests get an error that explains this.
const REVOKED_CONNECTION_AGE_MAX: Duration = Duration::from_secs(3);

/// Information about an accepted connection, which is attached to each of its requests.
#[derive(Clone)]
pub struct PeerConnection {
    /// The caller's verified identity, or the reason why its certificate has none. In the error case, every
    /// request fails with `UNAUTHENTICATED`.
    pub identity: Result<PeerIdentity, Arc<IdentityError>>,
    pub(super) connection_memory_account: Option<ConnectionMemoryAccount>,
    pub(super) presented: Option<Arc<PresentedCertificate>>,
}

/// The certificate of a caller that has a valid identity.
pub(super) struct PresentedCertificate {
    pub(super) certificate: CertificateInfo,
    pub(super) was_revoked_at_handshake: bool,
    pub(super) registry: Arc<CertificateRegistry>,
}

impl PeerConnection {
    /// Unstable. Returns the caller's certificate, if it has a valid identity.
    #[doc(hidden)]
    #[must_use]
    pub fn certificate(&self) -> Option<&CertificateInfo> {
        self.presented.as_ref().map(|presented| &presented.certificate)
    }
}

impl std::fmt::Debug for PeerConnection {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("PeerConnection").field("identity", &self.identity).finish_non_exhaustive()
    }
}

/// An accepted TLS connection. It closes when the peer's certificate is revoked, the peer loses access, or
/// the connection uses too much buffer memory.
pub(super) type AcceptedConnection =
    ClosableStream<TlsStream<Box<dyn Connection>>, (PeerConnection, ConnectionPermit)>;
impl Connected for AcceptedConnection {
    type ConnectInfo = PeerConnection;

    fn connect_info(&self) -> PeerConnection {
        self.connection_context.0.clone()
    }
}

/// Spawns the accept loop, and returns the receiver of established connections. The loop ends when the
/// receiver is dropped.
pub(super) fn spawn_accept_loop(
    mut listener: Box<dyn Listener>,
    tls: NodeTls,
    limits: &TransportLimits,
    env: &Environment,
    admission: Arc<dyn AdmissionPolicy>,
) -> mpsc::Receiver<io::Result<AcceptedConnection>> {
    let (sender, receiver) = mpsc::channel(16);
    let limiter = Arc::new(ConnectionLimiter::new(limits, env.clock.clone()));
    let timeout = Duration::from_millis(limits.handshake_timeout_ms);
    let write_timeout = limits.write_timeout();
    let unauthenticated_budget = UnauthenticatedBufferBudget::default();
    let spawn = env.spawn.clone();
    let handshake_slots = LruConnectionSlots::new(limits.concurrent_handshakes_max());
    env.spawn.spawn(
        "transport.accept",
        Box::pin(async move {
            loop {
                let (connection, ConnectionAddresses { peer_address: from, .. }) = tokio::select! {
                    () = sender.closed() => return,
                    accepted = listener.accept() => match accepted {
                        Ok(accepted) => accepted,
                        Err(error) => {
                            crate::warn!(%error, "cannot accept a connection");
                            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                            continue;
                        }
                    }
                };
                let connection = Box::new(WriteTimeoutStream::new(connection, write_timeout));
                let budget = unauthenticated_budget.clone();
                let tls = tls.clone();
                let sender = sender.clone();
                let admission = admission.clone();
                let limiter = limiter.clone();
                // If all slots are taken, this evicts the oldest handshake, so that stalled sockets cannot
                // lock out new callers.
                let slot = handshake_slots.acquire().await;
                let handshake = async move {
                    let outcome =
                        establish_connection(connection, &tls, &from, &*admission, &limiter, &budget);
                    let outcome =
                        slot.eviction_token.run_until_cancelled(tokio::time::timeout(timeout, outcome)).await;
                    drop(slot);
                    if let Some(Ok(Some(accepted))) = outcome {
                        // The receiver is dropped only at shutdown, so the error can be ignored.
                        let _ = sender.send(Ok(accepted)).await;
                    }
                };
                spawn.spawn("transport.handshake", Box::pin(handshake));
            }
        }),
    );
    receiver
}

/// Runs the TLS handshake and applies the connection limits. Returns `None` if the connection must be
/// dropped.
async fn establish_connection(
    connection: Box<dyn Connection>,
    tls: &NodeTls,
    from: &str,
    admission: &dyn AdmissionPolicy,
    limiter: &ConnectionLimiter,
    unauthenticated_budget: &UnauthenticatedBufferBudget,
) -> Option<AcceptedConnection> {
    let stream = match TlsAcceptor::from(tls.server_config()).accept(connection).await {
        Ok(stream) => stream,
        // This is not worth a warning: load balancers and supervisors connect and disconnect to check that
        // the port is open.
        Err(error) if is_disconnect_error(&error) => {
            crate::debug!(from, %error, "a connection closed before its TLS handshake");
            return None;
        }
        Err(error) => {
            crate::warn!(from, %error, "rejected a connection: TLS handshake failed");
            return None;
        }
    };
    let chain: Vec<_> = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    // Keep the connection even if the identity is invalid, so that its requests get an error that explains
    // the problem.
    let certificate = chain
        .first()
        .ok_or(IdentityError::Missing)
        .and_then(|leaf| CertificateInfo::parse(leaf, &tls.cluster_id))
        .map_err(Arc::new);
    let identity = certificate.clone().map(|certificate| certificate.identity);
    let mut close_signals = vec![tls.verify_and_watch_for_revocation(chain)?];
    let revocation = certificate.as_ref().ok().and_then(|certificate| tls.registry().admit(certificate));
    let was_revoked_at_handshake = certificate.is_ok() && revocation.is_none();
    close_signals.extend(revocation);
    match &identity {
        Ok(peer) if was_revoked_at_handshake => crate::warn!(from, %peer, "rejected a revoked certificate"),
        Ok(peer) => crate::debug!(from, %peer, "connection accepted"),
        Err(reason) => crate::warn!(from, %reason, "rejected a connection's certificate"),
    }
    // A revoked certificate must not use up its successor's connections, or those reserved for nodes and operators.
    let trusted =
        if was_revoked_at_handshake { Err(Arc::new(IdentityError::Missing)) } else { identity.clone() };
    let caller_limit = trusted.as_ref().ok().and_then(|peer| admission.connections_max(peer));
    let permit = limiter.try_acquire(&trusted, caller_limit)?;
    let connection_memory_account = if let Ok(peer) = &trusted {
        close_signals.push(admission.removed(peer));
        admission.start_tracking_connection_memory(peer)
    } else {
        let age_max = if was_revoked_at_handshake {
            REVOKED_CONNECTION_AGE_MAX
        } else {
            UNAUTHENTICATED_CONNECTION_AGE_MAX
        };
        close_signals.push(tokio::time::sleep(age_max).boxed());
        Some(unauthenticated_budget.register_connection())
    };
    close_signals.extend(connection_memory_account.as_ref().map(|connection_memory_account| {
        connection_memory_account.close_connection_token().clone().cancelled_owned().boxed()
    }));
    let close = select_all(close_signals).map(drop).boxed();
    let presented = certificate.ok().map(|certificate| {
        Arc::new(PresentedCertificate {
            certificate,
            was_revoked_at_handshake,
            registry: tls.registry().clone(),
        })
    });
    Some(ClosableStream::new(
        stream,
        close,
        (PeerConnection { identity, connection_memory_account, presented }, permit),
    ))
}

fn is_disconnect_error(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, NotConnected, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe | NotConnected)
}
