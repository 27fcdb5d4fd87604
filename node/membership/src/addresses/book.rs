//! The address book, which keeps the newest announcement of each node.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sojourn_base::security::KeyFingerprint;
use sojourn_model::session::ReplicaId;

use crate::{Node, NodeState};

/// The highest version number that is accepted in a peer's address announcement. It is far below `u64::MAX`,
/// so that a node can always correct a wrong announcement about itself by using a higher version.
const ADDRESS_ANNOUNCEMENT_VERSION_MAX: u64 = u64::MAX / 2;
/// The maximum length of a node's `host:port` address, in bytes. The same limit applies to the addresses that
/// are committed in Raft.
const ADDRESS_BYTES_MAX: usize = 255;

/// The address, cluster key fingerprint and capabilities that a node sends to its peers each time it starts.
/// Peers relay this announcement to each other directly, without going through Raft.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressAnnouncement {
    /// The `host:port` address at which the node is reachable.
    pub address: String,
    /// The version of this announcement, which increases each time the node starts. Of two announcements from
    /// the same node, the one with the higher version wins.
    pub number: u64,
    /// The fingerprint of the node's cluster key, or `None` if the node did not announce it.
    #[serde(default)]
    pub key: Option<KeyFingerprint>,
    /// Whether the node's release supports availability zones.
    #[serde(default)]
    pub supports_zones: bool,
}

/// The latest known address of each node, as the nodes themselves have announced it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressBook {
    /// The replica ID of the local node, or `None` until the cluster has assigned one.
    #[serde(skip)]
    local_replica_id: Option<ReplicaId>,
    announcements: BTreeMap<ReplicaId, AddressAnnouncement>,
}

impl AddressBook {
    /// Records this node's own address and cluster key fingerprint at startup. The new entry gets a higher
    /// version than the node's previous entry, so that peers replace their copies.
    pub fn record_local_address(
        &mut self,
        local_replica: ReplicaId,
        address: &str,
        key: Option<KeyFingerprint>,
    ) {
        self.local_replica_id = Some(local_replica);
        let number = self.announcements.get(&local_replica).map_or(0, |before| before.number) + 1;
        self.announcements.insert(
            local_replica,
            AddressAnnouncement { address: address.to_owned(), number, key, supports_zones: true },
        );
    }

    /// Stores the address announcement of the node `replica` if it is newer than the stored one. Returns
    /// whether the address book changed.
    ///
    /// A peer may send an outdated announcement about this node itself with an equal or higher version. That
    /// happens if this node started from an old copy of its disk, and so reused version numbers. This node
    /// then keeps its own entry and raises the entry's version, so that peers adopt the correct address.
    pub fn merge_announcement(&mut self, replica: ReplicaId, received: AddressAnnouncement) -> bool {
        if received.number > ADDRESS_ANNOUNCEMENT_VERSION_MAX
            || !(1..=ADDRESS_BYTES_MAX).contains(&received.address.len())
        {
            return false;
        }
        let Some(known) = self.announcements.get_mut(&replica) else {
            self.announcements.insert(replica, received);
            return true;
        };
        let differs = (&known.address, known.key) != (&received.address, received.key);
        if self.local_replica_id == Some(replica) {
            let must_override = differs && received.number >= known.number;
            if must_override {
                known.number = received.number + 1;
            }
            return must_override;
        }
        // At equal versions, prefer the copy with `supports_zones`, because an earlier release drops that
        // flag when it relays an announcement.
        let is_newer = (received.number, received.supports_zones) > (known.number, known.supports_zones);
        if is_newer {
            *known = received;
        }
        is_newer
    }

    #[deprecated(note = "every supported release announces its address; use `merge_announcement`")]
    #[doc(hidden)]
    pub fn set_address_after_release_downgrade(&mut self, replica: ReplicaId, address: &str) -> bool {
        let known = self.announcements.get_mut(&replica).filter(|_| self.local_replica_id != Some(replica));
        let Some(known) = known.filter(|known| known.address != address) else { return false };
        *known = AddressAnnouncement {
            address: address.to_owned(),
            number: known.number + 1,
            key: None,
            supports_zones: false,
        };
        true
    }

    /// Updates each node in `nodes` with the address that it last announced. Nodes that have not announced an
    /// address are unchanged.
    pub fn copy_addresses_into(&self, nodes: &mut BTreeMap<ReplicaId, Node>) {
        for (replica, announcement) in &self.announcements {
            if let Some(node) =
                nodes.get_mut(replica).filter(|_| !sojourn_model::injected_bug!(NewAddressIsNotHeard))
            {
                node.address.clone_from(&announcement.address);
            }
        }
    }

    /// Returns the cluster key fingerprint that each node in `nodes` has reported. Removed nodes, and nodes
    /// that have not reported a fingerprint, are omitted.
    #[must_use]
    pub fn cluster_key_fingerprints(
        &self,
        nodes: &BTreeMap<ReplicaId, Node>,
    ) -> BTreeMap<ReplicaId, KeyFingerprint> {
        let is_member =
            |replica: &ReplicaId| nodes.get(replica).is_some_and(|node| node.state != NodeState::Removed);
        let announced = self.announcements.iter().filter(|(replica, _)| is_member(replica));
        announced.filter_map(|(replica, announced)| Some((*replica, announced.key?))).collect()
    }

    /// Returns the version number of this node's own entry in the address book, or 0 if there is no such
    /// entry.
    pub(crate) fn local_address_entry_version(&self) -> u64 {
        self.local_replica_id.and_then(|own| self.announcements.get(&own)).map_or(0, |own| own.number)
    }

    /// Iterates over the latest address announcement of each node, in replica ID order.
    pub fn iter(&self) -> impl Iterator<Item = (ReplicaId, &AddressAnnouncement)> {
        self.announcements.iter().map(|(replica, announcement)| (*replica, announcement))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCAL_REPLICA: ReplicaId = ReplicaId(1);
    const PEER_REPLICA: ReplicaId = ReplicaId(2);

    fn announcement(address: &str, number: u64) -> AddressAnnouncement {
        AddressAnnouncement { address: address.to_owned(), number, key: None, supports_zones: true }
    }

    fn new_address_book() -> AddressBook {
        let mut book = AddressBook::default();
        book.record_local_address(LOCAL_REPLICA, "me:1", None);
        book
    }

    fn announced_address(book: &AddressBook, replica: ReplicaId) -> String {
        book.announcements[&replica].address.clone()
    }

    #[test]
    fn highest_version_wins_in_any_order() {
        let received = [announcement("a:1", 1), announcement("b:1", 2), announcement("c:1", 3)];
        for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0]] {
            let mut book = new_address_book();
            for index in order {
                book.merge_announcement(PEER_REPLICA, received[index].clone());
            }
            assert_eq!(announced_address(&book, PEER_REPLICA), "c:1");
        }
        let mut book = new_address_book();
        assert!(book.merge_announcement(PEER_REPLICA, announcement("a:1", 1)));
        assert!(
            !book.merge_announcement(PEER_REPLICA, announcement("a:1", 1)),
            "an announcement with nothing new must be ignored"
        );
    }

    #[test]
    fn node_overrides_wrong_announcement_about_itself() {
        let mut book = new_address_book();
        assert!(book.merge_announcement(LOCAL_REPLICA, announcement("old:1", 7)));
        assert_eq!(
            (announced_address(&book, LOCAL_REPLICA), book.announcements[&LOCAL_REPLICA].number),
            ("me:1".to_owned(), 8)
        );
        assert!(
            !book.merge_announcement(LOCAL_REPLICA, announcement("old:1", 7)),
            "a superseded announcement must be ignored"
        );
        assert!(
            !book.merge_announcement(LOCAL_REPLICA, announcement("me:1", 8)),
            "a correct announcement must change nothing"
        );
        book.record_local_address(LOCAL_REPLICA, "new:1", None);
        assert_eq!(book.announcements[&LOCAL_REPLICA], announcement("new:1", 9));
    }

    #[test]
    fn invalid_announcements_cannot_block_address_updates() {
        let mut book = new_address_book();
        assert!(!book.merge_announcement(PEER_REPLICA, announcement("nowhere:1", u64::MAX)));
        assert!(!book.merge_announcement(PEER_REPLICA, announcement("", 1)));
        assert!(!book.merge_announcement(PEER_REPLICA, announcement(&"x".repeat(256), 1)));
        assert!(
            book.merge_announcement(
                LOCAL_REPLICA,
                announcement("nowhere:1", ADDRESS_ANNOUNCEMENT_VERSION_MAX)
            )
        );
        assert_eq!(announced_address(&book, LOCAL_REPLICA), "me:1");
    }

    #[test]
    #[expect(deprecated, reason = "the released method must keep working")]
    fn unversioned_address_of_downgraded_node_overrides_announcement() {
        let mut book = new_address_book();
        book.set_address_after_release_downgrade(PEER_REPLICA, "old:1");
        assert_eq!(book.iter().count(), 1, "an address known from the membership must not add an entry");
        book.merge_announcement(PEER_REPLICA, announcement("a:1", 3));
        book.set_address_after_release_downgrade(PEER_REPLICA, "b:1");
        assert_eq!(
            book.announcements[&PEER_REPLICA],
            AddressAnnouncement { supports_zones: false, ..announcement("b:1", 4) }
        );
    }
}
