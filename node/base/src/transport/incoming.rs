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

use super::admission::Admission;
use super::buffers::Account;
use super::closable::Closable;
use super::limits::TransportLimits;
use super::room::{Place, Room};
use super::slots::EvictingSlots;
use crate::env::{Connection, Endpoints, Environment, Listener};
use crate::security::{IdentityError, NodeTls, PeerIdentity};

/// How long to wait after `accept` fails, for example because the process has run out of file descriptors.
const ACCEPT_RETRY: Duration = Duration::from_millis(50);

/// Information about an accepted connection, which is attached to each of its requests.
#[derive(Clone)]
pub struct PeerConnection {
    /// The caller's verified identity, or the reason why its certificate has none. In the error case, every
    /// request fails with `UNAUTHENTICATED`.
    pub identity: Result<PeerIdentity, Arc<IdentityError>>,
    pub(super) account: Option<Account>,
}

/// An accepted TLS connection. It closes when its peer is revoked or removed, or exceeds the buffer limit.
pub(super) type Accepted = Closable<TlsStream<Box<dyn Connection>>, (PeerConnection, Place)>;
impl Connected for Accepted {
    type ConnectInfo = PeerConnection;

    fn connect_info(&self) -> PeerConnection {
        self.attachment.0.clone()
    }
}

/// Spawns the accept loop, and returns the receiver of established connections. The loop ends when the
/// receiver is dropped.
pub(super) fn accept(
    mut listener: Box<dyn Listener>,
    tls: NodeTls,
    limits: &TransportLimits,
    env: &Environment,
    admission: Arc<dyn Admission>,
) -> mpsc::Receiver<io::Result<Accepted>> {
    let (sender, receiver) = mpsc::channel(16);
    let room = Arc::new(Room::new(limits, env.clock.clone()));
    let timeout = Duration::from_millis(limits.handshake_timeout_ms);
    let spawn = env.spawn.clone();
    let handshakes = EvictingSlots::new(limits.handshakes_max());
    env.spawn.spawn(
        "transport.accept",
        Box::pin(async move {
            loop {
                let (connection, Endpoints { peer: from, .. }) = tokio::select! {
                    () = sender.closed() => return,
                    accepted = listener.accept() => match accepted {
                        Ok(accepted) => accepted,
                        Err(error) => {
                            crate::warn!(%error, "cannot accept a connection");
                            tokio::time::sleep(ACCEPT_RETRY).await;
                            continue;
                        }
                    }
                };
                let (tls, sender, admission) = (tls.clone(), sender.clone(), admission.clone());
                let room = room.clone();
                // If all slots are taken, this evicts the oldest handshake, so that stalled sockets cannot
                // lock out new callers.
                let shaking = handshakes.acquire().await;
                let handshake = async move {
                    let shaken = handshake(connection, &tls, &from, &*admission, &room);
                    let shaken =
                        shaking.evicted.run_until_cancelled(tokio::time::timeout(timeout, shaken)).await;
                    drop(shaking);
                    if let Some(Ok(Some(accepted))) = shaken {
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
async fn handshake(
    connection: Box<dyn Connection>,
    tls: &NodeTls,
    from: &str,
    admission: &dyn Admission,
    room: &Room,
) -> Option<Accepted> {
    let stream = match TlsAcceptor::from(tls.server()).accept(connection).await {
        Ok(stream) => stream,
        // This is not worth a warning: load balancers and supervisors connect and disconnect to check that
        // the port is open.
        Err(error) if has_hung_up(&error) => {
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
    let identity = chain
        .first()
        .ok_or(IdentityError::Missing)
        .and_then(|leaf| PeerIdentity::from_certificate(leaf, &tls.cluster_id))
        .map_err(Arc::new);
    match &identity {
        Ok(peer) => crate::debug!(from, %peer, "connection accepted"),
        Err(reason) => crate::warn!(from, %reason, "rejected a connection's certificate"),
    }
    let most = identity.as_ref().ok().and_then(|peer| admission.connections_max(peer));
    let place = room.of_caller(&identity, most)?;
    let mut reasons_to_close = vec![tls.follow_trust(chain)?];
    reasons_to_close.extend(identity.as_ref().ok().map(|peer| admission.removed(peer)));
    let account = identity.as_ref().ok().and_then(|peer| admission.open_account(peer));
    reasons_to_close
        .extend(account.as_ref().map(|account| account.evicted().clone().cancelled_owned().boxed()));
    let close = select_all(reasons_to_close).map(drop).boxed();
    Some(Closable::new(stream, close, (PeerConnection { identity, account }, place)))
}

fn has_hung_up(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, NotConnected, UnexpectedEof};
    matches!(error.kind(), UnexpectedEof | ConnectionReset | ConnectionAborted | BrokenPipe | NotConnected)
}
