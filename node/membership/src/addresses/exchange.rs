//! Exchanges address books with the other members.
//!
//! A node contacts every member at startup, and contacts a member again after losing the connection to it. It
//! tries both the member's last known address and the seeds, and retries until it succeeds. A member that has
//! moved is therefore found as soon as any node that knows its new address is reachable. The retries also
//! inform a member that has lost its disk that the cluster exists.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{join, join_all};
use parking_lot::Mutex;
use sojourn_base::security::KeyFingerprint;
use sojourn_base::transport::ExpectedPeerIdentity;
use sojourn_model::session::ReplicaId;
use sojourn_proto::membership::v1::{self as pb, MeetResponse};
use tokio::sync::{Notify, watch};

use super::{AddressAnnouncement, AddressBook, SavedPeerAddresses};
use crate::core::{Backoff, MembershipCore};
use crate::disk::MembershipStore;
use crate::raft_types::RaftPeer;
use crate::{Membership, NodeState};

/// The latest known address of each node, and the set of peers with which this node has already exchanged
/// those addresses.
pub(crate) struct AddressExchange {
    /// The latest known address of each node, in a watch channel so that other tasks can subscribe to
    /// changes.
    pub(crate) address_book: watch::Sender<AddressBook>,
    /// The peers with which this node has exchanged addresses since it started. A peer is taken out of the
    /// set when the connection to it is lost, so that it is contacted again.
    contacted_peers: Mutex<BTreeSet<ReplicaId>>,
    peer_disconnected_signal: Notify,
    disk: MembershipStore,
    addresses_on_disk: tokio::sync::Mutex<SavedPeerAddresses>,
}

impl AddressExchange {
    /// Creates the state of the address exchange from the peer addresses that were loaded from disk.
    pub(crate) fn new(disk: MembershipStore, addresses_on_disk: SavedPeerAddresses) -> Self {
        let address_book = watch::Sender::new(addresses_on_disk.address_book.clone());
        let contacted_peers = Mutex::default();
        let peer_disconnected_signal = Notify::new();
        let addresses_on_disk = tokio::sync::Mutex::new(addresses_on_disk);
        Self { address_book, contacted_peers, peer_disconnected_signal, disk, addresses_on_disk }
    }

    /// Records that the connection to a peer was lost, so that the background task exchanges addresses with
    /// that peer again.
    pub(crate) fn mark_peer_disconnected(&self, replica: ReplicaId) {
        self.contacted_peers.lock().remove(&replica);
        self.peer_disconnected_signal.notify_one();
    }

    /// Returns whether this node has exchanged address books with the peer `replica`. If so, this node also
    /// knows the fingerprint of the peer's cluster key.
    pub(crate) fn has_exchanged_addresses_with(&self, replica: ReplicaId) -> bool {
        self.contacted_peers.lock().contains(&replica)
    }

    /// Merges the node addresses that the peer `from` has sent into the address book, and records that the
    /// exchange with that peer is complete.
    pub(crate) fn receive_address_announcements(&self, from: ReplicaId, received: Vec<pb::Announcement>) {
        let version_before = self.address_book.borrow().local_address_entry_version();
        self.address_book.send_if_modified(|book| {
            let received = received.into_iter().filter_map(decode_announcement);
            received.fold(false, |changed, (replica, received)| {
                book.merge_announcement(replica, received) || changed
            })
        });
        let mut contacted = self.contacted_peers.lock();
        if self.address_book.borrow().local_address_entry_version() > version_before {
            // This node has just overridden a wrong announcement about itself, so every peer must be
            // contacted again.
            contacted.clear();
        } else {
            contacted.insert(from);
        }
    }

    /// Returns the members with which this node has not exchanged addresses yet, each with its last known
    /// address.
    fn uncontacted_peers(
        &self,
        membership: &Membership,
        local_replica: ReplicaId,
    ) -> BTreeMap<ReplicaId, RaftPeer> {
        let contacted = self.contacted_peers.lock();
        let others = membership.nodes.values().filter(|node| node.replica != local_replica);
        let pending =
            others.filter(|node| node.state != NodeState::Removed && !contacted.contains(&node.replica));
        pending.map(|node| (node.replica, RaftPeer::from_node(node))).collect()
    }
}

/// Converts all entries of the address book to protobuf messages, for sending to a peer.
pub(crate) fn encode_address_announcements(book: &AddressBook) -> Vec<pb::Announcement> {
    let encode = |(replica, announcement): (ReplicaId, &AddressAnnouncement)| pb::Announcement {
        replica_id: replica.0.into(),
        address: announcement.address.clone(),
        number: announcement.number,
        supports_zones: announcement.supports_zones,
        key_fingerprint: announcement.key.map(KeyFingerprint::to_bytes).unwrap_or_default().into(),
    };
    book.iter().map(encode).collect()
}

fn decode_announcement(message: pb::Announcement) -> Option<(ReplicaId, AddressAnnouncement)> {
    let replica = u16::try_from(message.replica_id).ok().filter(|id| *id > 0)?;
    let key = KeyFingerprint::from_bytes(&message.key_fingerprint);
    Some((
        ReplicaId(replica),
        AddressAnnouncement {
            address: message.address,
            number: message.number,
            key,
            supports_zones: message.supports_zones,
        },
    ))
}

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
