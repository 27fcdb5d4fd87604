//! Which node certificates still open something.

use futures::future::BoxFuture;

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
