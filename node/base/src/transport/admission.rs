//! The hooks through which the transport asks whether an authenticated caller is allowed, and with which
//! limits.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::watch;
use tonic::codegen::http::HeaderMap;

use super::buffers::{ClientBufferBudget, ConnectionMemoryAccount};
use crate::security::PeerIdentity;
use crate::security::certificate::CertificateInfo;
use crate::status::Failure;

/// The admission policy for authenticated callers: which methods they may call, and which limits apply to
/// their connections.
pub trait AdmissionPolicy: Send + Sync + 'static {
    /// Returns whether `caller` is a node that was removed from the cluster. Such a node may call only the
    /// replication and membership services, which tell it that it was removed.
    fn is_removed(&self, caller: &PeerIdentity) -> bool;

    /// Checks whether `caller` may call the gRPC method at `path`.
    ///
    /// # Errors
    /// Returns the failure to send to the caller if the method is denied.
    fn may_call(&self, caller: &PeerIdentity, path: &str) -> Result<(), Failure> {
        let _ = (caller, path);
        Ok(())
    }

    /// Unstable. Returns a future that the request must pass before its message is decoded, if there is one.
    #[doc(hidden)]
    fn wait_for_turn(
        &self,
        _path: &str,
        _headers: &HeaderMap,
    ) -> Option<BoxFuture<'static, Result<(), Failure>>> {
        None
    }

    /// Unstable. Reports that a request for the method at `path` was rejected, because its certificate is revoked.
    #[doc(hidden)]
    fn report_revoked_certificate(&self, _certificate: &CertificateInfo, _path: &str) {}

    /// Returns the maximum number of concurrent connections for `caller`, or `None` if only the node-wide
    /// limit applies.
    fn connections_max(&self, caller: &PeerIdentity) -> Option<u32> {
        let _ = caller;
        None
    }

    /// Starts tracking the buffer memory of a new connection from `caller`. Returns `None` if the caller's
    /// buffers are not limited.
    fn start_tracking_connection_memory(&self, caller: &PeerIdentity) -> Option<ConnectionMemoryAccount> {
        let _ = caller;
        None
    }

    /// Returns a future that completes when `caller` loses access to this node, so that the transport can
    /// close its connections. A node loses access when it is removed from the cluster, and a client when it
    /// loses all of its permissions.
    fn removed(&self, caller: &PeerIdentity) -> BoxFuture<'static, ()>;
}

/// An admission policy that allows every authenticated caller, and limits only the memory of clients.
pub(super) struct AdmitAll(pub(super) Arc<ClientBufferBudget>);

impl AdmissionPolicy for AdmitAll {
    fn start_tracking_connection_memory(&self, caller: &PeerIdentity) -> Option<ConnectionMemoryAccount> {
        matches!(caller, PeerIdentity::Client { .. }).then(|| self.0.register_connection(0))
    }

    fn is_removed(&self, _: &PeerIdentity) -> bool {
        false
    }

    fn removed(&self, _: &PeerIdentity) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }
}

/// A view of the cluster's membership that tells the transport which nodes were removed.
pub trait NodeRemovalCheck: Send + Sync + 'static {
    /// Returns whether `caller` is a node that was removed from the cluster.
    fn is_removed(&self, caller: &PeerIdentity) -> bool;
}

impl<T: NodeRemovalCheck> AdmissionPolicy for watch::Receiver<Arc<T>> {
    fn is_removed(&self, caller: &PeerIdentity) -> bool {
        self.borrow().is_removed(caller)
    }

    fn removed(&self, caller: &PeerIdentity) -> BoxFuture<'static, ()> {
        let mut view = self.clone();
        let caller = caller.clone();
        Box::pin(async move {
            // A node that is already removed keeps its connection, so that it can learn of the removal and rejoin.
            let member = view.wait_for(|view| !view.is_removed(&caller)).await.map(drop);
            if member.is_err() || view.wait_for(|view| view.is_removed(&caller)).await.is_err() {
                std::future::pending().await
            }
        })
    }
}
