//! Which node certificates still open something.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::watch;

use super::buffers::Account;
use crate::security::PeerIdentity;
use crate::status::Failure;

/// Knows which nodes were removed from the cluster.
pub trait Admission: Send + Sync + 'static {
    /// Whether a caller was removed, so that it may call nothing but what tells it so.
    fn is_removed(&self, caller: &PeerIdentity) -> bool;

    /// Whether a caller may call a method at all, by its path.
    ///
    /// # Errors
    /// It may not.
    fn may_call(&self, caller: &PeerIdentity, path: &str) -> Result<(), Failure> {
        let _ = (caller, path);
        Ok(())
    }

    /// Connections that a caller may have at the same time; none: as many as there is room for.
    fn connections_max(&self, caller: &PeerIdentity) -> Option<u32> {
        let _ = caller;
        None
    }

    /// The account for the buffers of a new connection; `None` if they have no limit.
    fn open_account(&self, caller: &PeerIdentity) -> Option<Account> {
        let _ = caller;
        None
    }

    /// Completes when a node is removed, or a client loses its last grant. Its connections are then closed.
    fn removed(&self, caller: &PeerIdentity) -> BoxFuture<'static, ()>;
}

/// Nobody is ever removed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Everybody;

impl Admission for Everybody {
    fn is_removed(&self, _: &PeerIdentity) -> bool {
        false
    }

    fn removed(&self, _: &PeerIdentity) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }
}

/// A cluster membership, reduced to what the transport needs to know about it.
pub trait RemovedNodes: Send + Sync + 'static {
    /// Returns whether `caller` is a node that was removed from the cluster.
    fn is_removed(&self, caller: &PeerIdentity) -> bool;
}

impl<T: RemovedNodes> Admission for watch::Receiver<Arc<T>> {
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
