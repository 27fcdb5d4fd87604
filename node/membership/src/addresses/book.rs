//! The address book, which keeps the newest announcement of each node.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sojourn_base::security::KeyFingerprint;
use sojourn_model::session::ReplicaId;

use crate::{Node, NodeState};

/// The highest announcement version that is accepted from a peer. The limit leaves a node room to override
/// any wrong announcement about itself.
const NUMBER_MAX: u64 = u64::MAX / 2;
/// The maximum length of an address in bytes. It matches the limit in the cluster state.
const ADDRESS_BYTES_MAX: usize = 255;

/// The address and capabilities that a node announced at its most recent start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// The `host:port` address at which the node is reachable.
    pub address: String,
    /// The announcement's version, which increases each time the node starts. The higher version wins.
    pub number: u64,
    /// The fingerprint of the node's cluster key, or `None` if the node did not announce it.
    #[serde(default)]
    pub key: Option<KeyFingerprint>,
    /// Whether the node's release supports availability zones.
    #[serde(default)]
    pub supports_zones: bool,
}

/// The newest address announcement of each node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressBook {
    /// The replica ID of the node that owns this address book, once it has one.
    #[serde(skip)]
    own: Option<ReplicaId>,
    announcements: BTreeMap<ReplicaId, Announcement>,
}

impl AddressBook {
    /// Records this node's address and key fingerprint at startup, with a version that supersedes its
    /// previous announcement.
    pub fn announce(&mut self, own: ReplicaId, address: &str, key: Option<KeyFingerprint>) {
        self.own = Some(own);
        let number = self.announcements.get(&own).map_or(0, |before| before.number) + 1;
        self.announcements
            .insert(own, Announcement { address: address.to_owned(), number, key, supports_zones: true });
    }

    /// Stores an announcement about `replica` if it is newer than the stored one. Returns whether the address
    /// book changed.
    ///
    /// A wrong announcement about this node is never stored. Instead, this node raises its own version to
    /// override it. This happens after a start from an old copy of the disk, which reuses version numbers.
    pub fn hear(&mut self, replica: ReplicaId, told: Announcement) -> bool {
        if told.number > NUMBER_MAX || !(1..=ADDRESS_BYTES_MAX).contains(&told.address.len()) {
            return false;
        }
        let Some(known) = self.announcements.get_mut(&replica) else {
            self.announcements.insert(replica, told);
            return true;
        };
        let differs = (&known.address, known.key) != (&told.address, told.key);
        if self.own == Some(replica) {
            let is_outbid = differs && told.number >= known.number;
            if is_outbid {
                known.number = told.number + 1;
            }
            return is_outbid;
        }
        // At equal versions, prefer the copy with `supports_zones`, because an earlier release drops that
        // flag when it relays an announcement.
        let is_newer = (told.number, told.supports_zones) > (known.number, known.supports_zones);
        if is_newer {
            *known = told;
        }
        is_newer
    }

    /// Records the address of a node that was downgraded to a release without announcements, overriding the
    /// node's last announcement. Returns whether the address book changed.
    pub fn hear_unnumbered(&mut self, replica: ReplicaId, address: &str) -> bool {
        let known = self.announcements.get_mut(&replica).filter(|_| self.own != Some(replica));
        let Some(known) = known.filter(|known| known.address != address) else { return false };
        *known = Announcement {
            address: address.to_owned(),
            number: known.number + 1,
            key: None,
            supports_zones: false,
        };
        true
    }

    /// Overwrites the address of each node in `nodes` with its announced address, if it has one.
    pub fn place(&self, nodes: &mut BTreeMap<ReplicaId, Node>) {
        for (replica, told) in &self.announcements {
            if let Some(node) =
                nodes.get_mut(replica).filter(|_| !sojourn_model::injected_bug!(NewAddressIsNotHeard))
            {
                node.address.clone_from(&told.address);
            }
        }
    }

    /// Returns the announced cluster key fingerprints of `nodes`, excluding removed nodes.
    #[must_use]
    pub fn keys(&self, nodes: &BTreeMap<ReplicaId, Node>) -> BTreeMap<ReplicaId, KeyFingerprint> {
        let living =
            |replica: &ReplicaId| nodes.get(replica).is_some_and(|node| node.state != NodeState::Removed);
        let told = self.announcements.iter().filter(|(replica, _)| living(replica));
        told.filter_map(|(replica, told)| Some((*replica, told.key?))).collect()
    }

    /// Returns whether the node has announced that it supports availability zones.
    pub(crate) fn supports_zones(&self, replica: ReplicaId) -> bool {
        self.announcements.get(&replica).is_some_and(|told| told.supports_zones)
    }

    /// Returns the version of this node's own announcement, or 0 if it has none.
    pub(crate) fn own_number(&self) -> u64 {
        self.own.and_then(|own| self.announcements.get(&own)).map_or(0, |own| own.number)
    }

    /// Iterates over all announcements in replica ID order.
    pub fn iter(&self) -> impl Iterator<Item = (ReplicaId, &Announcement)> {
        self.announcements.iter().map(|(replica, told)| (*replica, told))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: ReplicaId = ReplicaId(1);
    const PEER: ReplicaId = ReplicaId(2);

    fn at(address: &str, number: u64) -> Announcement {
        Announcement { address: address.to_owned(), number, key: None, supports_zones: true }
    }

    fn book() -> AddressBook {
        let mut book = AddressBook::default();
        book.announce(ME, "me:1", None);
        book
    }

    fn address(book: &AddressBook, replica: ReplicaId) -> String {
        book.announcements[&replica].address.clone()
    }

    #[test]
    fn the_greater_number_holds_in_whatever_order_they_come() {
        let told = [at("a:1", 1), at("b:1", 2), at("c:1", 3)];
        for order in [[0, 1, 2], [2, 1, 0], [1, 2, 0]] {
            let mut book = book();
            for index in order {
                book.hear(PEER, told[index].clone());
            }
            assert_eq!(address(&book, PEER), "c:1");
        }
        let mut book = book();
        assert!(book.hear(PEER, at("a:1", 1)));
        assert!(!book.hear(PEER, at("a:1", 1)), "no news");
    }

    #[test]
    fn a_node_knows_best_where_it_is() {
        let mut book = book();
        assert!(book.hear(ME, at("old:1", 7)));
        assert_eq!((address(&book, ME), book.announcements[&ME].number), ("me:1".to_owned(), 8));
        assert!(!book.hear(ME, at("old:1", 7)), "it was outbid already");
        assert!(!book.hear(ME, at("me:1", 8)), "it is so");
        book.announce(ME, "new:1", None);
        assert_eq!(book.announcements[&ME], at("new:1", 9));
    }

    #[test]
    fn nobody_can_keep_a_node_from_telling_where_it_is() {
        let mut book = book();
        assert!(!book.hear(PEER, at("nowhere:1", u64::MAX)));
        assert!(!book.hear(PEER, at("", 1)));
        assert!(!book.hear(PEER, at(&"x".repeat(256), 1)));
        assert!(book.hear(ME, at("nowhere:1", NUMBER_MAX)));
        assert_eq!(address(&book, ME), "me:1");
    }

    #[test]
    fn who_went_back_to_a_release_without_announcements_is_where_it_says() {
        let mut book = book();
        book.hear_unnumbered(PEER, "old:1");
        assert_eq!(book.iter().count(), 1, "the membership knows it");
        book.hear(PEER, at("a:1", 3));
        book.hear_unnumbered(PEER, "b:1");
        assert_eq!(book.announcements[&PEER], Announcement { supports_zones: false, ..at("b:1", 4) });
    }
}
