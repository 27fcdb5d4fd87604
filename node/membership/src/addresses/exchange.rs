//! Merges the address books that peers send, and tracks which peers have exchanged them with this node.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use sojourn_base::security::KeyFingerprint;
use sojourn_model::session::ReplicaId;
use sojourn_proto::membership::v1 as pb;
use tokio::sync::{Notify, watch};

use super::{AddressAnnouncement, AddressBook, SavedPeerAddresses};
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
    pub(super) peer_disconnected_signal: Notify,
    pub(super) disk: MembershipStore,
    pub(super) addresses_on_disk: tokio::sync::Mutex<SavedPeerAddresses>,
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
    pub(super) fn uncontacted_peers(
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
