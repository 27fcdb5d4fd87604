//! The certificates that the cluster has revoked, as this node knows them. They apply in addition to its CRL file.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use sojourn_proto::access::v1::CertificateRevocation;
use tokio::sync::watch;

use super::certificate::{CertificateInfo, node_owner};
use super::identity::PeerIdentity;

/// The error message for a revoked certificate. A node that receives it stops.
pub const CERTIFICATE_REVOKED_MESSAGE: &str = "the certificate was revoked; issue a new one";

/// The number of owners from which on the certificates of further clients are not remembered.
const SEEN_OWNERS_MAX: usize = 10_000;

/// A grow-only set of revocations, by key hash or else by owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevocationSet(BTreeMap<String, CertificateRevocation>);

impl RevocationSet {
    /// Adds the revocations that the set does not imply yet, and returns whether there were any.
    pub fn merge(&mut self, revocations: impl IntoIterator<Item = CertificateRevocation>) -> bool {
        let mut has_changed = false;
        for revocation in revocations {
            if !self.implies(&revocation) {
                self.0.insert(subject(&revocation).clone(), revocation);
                has_changed = true;
            }
        }
        has_changed
    }

    /// Returns whether the set revokes everything that `revocation` does.
    #[must_use]
    pub fn implies(&self, revocation: &CertificateRevocation) -> bool {
        self.0
            .get(subject(revocation))
            .is_some_and(|known| known.issued_until_ms >= revocation.issued_until_ms)
    }

    /// Returns whether the certificate is revoked.
    #[must_use]
    pub fn covers(&self, certificate: &CertificateInfo) -> bool {
        self.0.contains_key(&certificate.key_sha256)
            || self.issued_until_ms(&certificate.owner) >= Some(certificate.issued_at_ms)
    }

    /// Returns the time up to which all certificates of `owner` are revoked.
    #[must_use]
    pub fn issued_until_ms(&self, owner: &str) -> Option<u64> {
        self.0.get(owner).map(|revocation| revocation.issued_until_ms)
    }

    /// Returns the revocations.
    #[must_use]
    pub fn to_vec(&self) -> Vec<CertificateRevocation> {
        self.0.values().cloned().collect()
    }
}

impl FromIterator<CertificateRevocation> for RevocationSet {
    fn from_iter<T: IntoIterator<Item = CertificateRevocation>>(revocations: T) -> Self {
        let mut set = Self::default();
        set.merge(revocations);
        set
    }
}

/// An owner contains a slash, so it never equals a hash.
fn subject(revocation: &CertificateRevocation) -> &String {
    if revocation.key_sha256.is_empty() { &revocation.owner } else { &revocation.key_sha256 }
}

/// The revocations that this node enforces, and the certificates that its peers have presented since it started.
#[derive(Default)]
pub struct CertificateRegistry {
    revoked: watch::Sender<RevocationSet>,
    newest_by_owner: Mutex<BTreeMap<String, CertificateInfo>>,
}

impl CertificateRegistry {
    /// Enforces further revocations, also on open connections. Nothing undoes one.
    pub fn revoke(&self, revocations: impl IntoIterator<Item = CertificateRevocation>) {
        self.revoked.send_if_modified(|revoked| revoked.merge(revocations));
    }

    /// Returns the current revocations.
    #[must_use]
    pub fn revocations(&self) -> RevocationSet {
        self.revoked.borrow().clone()
    }

    /// Returns a receiver of the revocations.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<RevocationSet> {
        self.revoked.subscribe()
    }

    /// Returns whether the certificate is revoked.
    #[must_use]
    pub fn is_revoked(&self, certificate: &CertificateInfo) -> bool {
        self.revoked.borrow().covers(certificate)
    }

    /// Returns whether the node with this name has presented certificates, but none that is still valid.
    #[must_use]
    pub fn is_node_revoked(&self, name: &str) -> bool {
        self.newest_seen(&node_owner(name)).is_some_and(|certificate| self.is_revoked(&certificate))
    }

    /// Returns the newest certificate that `owner` has presented, preferably one that is not revoked.
    #[must_use]
    pub fn newest_seen(&self, owner: &str) -> Option<CertificateInfo> {
        self.newest_by_owner.lock().get(owner).cloned()
    }

    /// Remembers the certificate from a completed handshake. Unless it is revoked, returns a future that completes once it is.
    pub(crate) fn admit(self: &Arc<Self>, certificate: &CertificateInfo) -> Option<BoxFuture<'static, ()>> {
        self.remember(certificate);
        if self.is_revoked(certificate) {
            return None;
        }
        let registry = self.clone();
        let certificate = certificate.clone();
        Some(Box::pin(async move {
            // `registry` holds the sender, so this cannot fail.
            let _ = registry.watch().wait_for(|revoked| revoked.covers(&certificate)).await;
        }))
    }

    fn remember(&self, certificate: &CertificateInfo) {
        let rank = |certificate: &CertificateInfo| (!self.is_revoked(certificate), certificate.issued_at_ms);
        let mut seen = self.newest_by_owner.lock();
        let is_wanted = match seen.get(&certificate.owner) {
            Some(known) => rank(certificate) >= rank(known),
            None => seen.len() < SEEN_OWNERS_MAX || matches!(certificate.identity, PeerIdentity::Node { .. }),
        };
        if is_wanted {
            seen.insert(certificate.owner.clone(), certificate.clone());
        }
    }
}
