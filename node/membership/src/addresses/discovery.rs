//! The task that exchanges address books with the other members.
//!
//! A node contacts every member at startup, and contacts a member again after losing the connection to it. It
//! tries both the member's last known address and the seeds, and retries until it succeeds. A member that has
//! moved is therefore found as soon as any node that knows its new address is reachable. The retries also
//! inform a member that has lost its disk that the cluster exists.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{join, join_all};
use sojourn_base::transport::ExpectedPeerIdentity;
use sojourn_model::session::ReplicaId;
use sojourn_proto::membership::v1::MeetResponse;

use super::{SavedPeerAddresses, encode_address_announcements};
use crate::core::{Backoff, MembershipCore};
use crate::raft_types::RaftPeer;

impl MembershipCore {
    /// Exchanges known node addresses with every member that has not been contacted yet, and retries with
    /// backoff until each exchange succeeds. Runs until the node shuts down.
    pub(crate) async fn run_address_exchange(self: Arc<Self>) {
        let mut view = self.membership_watch.clone();
        let mut book = self.address_exchange.address_book.subscribe();
        let mut targets = BTreeMap::new();
        let mut backoff = Backoff::new(&self.config);
        loop {
            let pending_now =
                self.address_exchange.uncontacted_peers(&view.borrow_and_update(), self.local_replica_id);
            if pending_now != targets {
                (targets, backoff) = (pending_now, Backoff::new(&self.config));
            }
            let attempt = async {
                self.exchange_addresses_with_peers(&targets).await;
                self.save_peer_addresses_if_changed().await;
                match targets.is_empty() {
                    true => std::future::pending().await,
                    false => tokio::time::sleep(backoff.next_delay(&self.env)).await,
                }
            };
            tokio::pin!(attempt);
            loop {
                tokio::select! {
                    () = &mut attempt => break,
                    changed = view.changed() => if changed.is_err() { return },
                    changed = book.changed() => if changed.is_err() { return },
                    () = self.address_exchange.peer_disconnected_signal.notified() => {}
                }
                // Restart the attempt if a peer was contacted or an address changed, instead of waiting for
                // outdated requests. When no peer is pending, restart too, so that the changed address book
                // is saved.
                let pending_now =
                    self.address_exchange.uncontacted_peers(&view.borrow_and_update(), self.local_replica_id);
                if pending_now != targets || targets.is_empty() {
                    break;
                }
            }
        }
    }

    /// Exchanges known node addresses with all `targets` concurrently. Unless `targets` is empty, also
    /// contacts the seed nodes, which may know a target's new address.
    async fn exchange_addresses_with_peers(&self, targets: &BTreeMap<ReplicaId, RaftPeer>) {
        let members = targets.iter().map(|(replica, peer)| async {
            if let Ok(response) = self.send_address_book(&peer.address, peer.expected_identity()).await {
                self.address_exchange.receive_address_announcements(*replica, response.announcements);
            }
        });
        let seeds = self.local_node.other_seeds().filter(|_| !targets.is_empty()).map(|seed| async move {
            if let Ok(response) = self.send_address_book(seed, ExpectedPeerIdentity::AnyNode).await
                && let Some(replica) = u16::try_from(response.replica_id).ok().filter(|id| *id > 0)
            {
                self.address_exchange
                    .receive_address_announcements(ReplicaId(replica), response.announcements);
            }
        });
        join(join_all(members), join_all(seeds)).await;
    }

    async fn send_address_book(
        &self,
        address: &str,
        expect: ExpectedPeerIdentity,
    ) -> Result<MeetResponse, crate::MembershipError> {
        let outgoing = encode_address_announcements(&self.address_exchange.address_book.borrow());
        let response =
            self.peer_clients.exchange_addresses(address, expect, self.local_replica_id, outgoing).await;
        // A revocation closes this node's links, which starts an exchange. Unlike Raft, that needs no leader.
        if let Err(error) = &response
            && error.is_own_certificate_revoked()
        {
            self.fatal_error_sender.send_replace(Some(error.clone()));
        }
        response
    }

    /// Saves the known peer addresses and their cached DNS results to disk, if they have changed since the
    /// last save.
    async fn save_peer_addresses_if_changed(&self) {
        let address_book = self.address_exchange.address_book.borrow().clone();
        let dns_cache = self.peer_clients.grpc_channels.resolved();
        let contacts = SavedPeerAddresses {
            cluster_exists: true,
            address_book,
            dns_cache,
            ..SavedPeerAddresses::default()
        };
        let mut saved = self.address_exchange.addresses_on_disk.lock().await;
        if *saved == contacts {
            return;
        }
        match contacts.save(&self.address_exchange.disk).await {
            Ok(()) => *saved = contacts,
            Err(error) => sojourn_base::warn!(%error, "cannot save peer addresses to disk"),
        }
    }
}
