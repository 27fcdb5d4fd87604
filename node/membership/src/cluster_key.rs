//! Determines the cluster's key by majority, and finds nodes that use a different key.
//!
//! Sessions are stored under hashes that depend on the cluster key, so a node with a different key cannot
//! find them. Each node knows only its own key, so the key of most active nodes counts as correct. Without
//! such a majority, each node assumes that its own key is correct.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_base::security::KeyFingerprint;
use sojourn_model::session::ReplicaId;

use super::{Membership, MembershipError, Node, NodeState};

impl Membership {
    /// Returns the fingerprint of the key that a majority of the active nodes have announced, or `None` if
    /// there is no such key.
    #[must_use]
    pub fn cluster_key(&self) -> Option<KeyFingerprint> {
        let active = self.nodes.values().filter(|node| node.state == NodeState::Active);
        let (mut told, mut count) = (Vec::new(), 0);
        for node in active {
            count += 1;
            told.extend(self.keys.get(&node.replica).copied());
        }
        let have = |key: &KeyFingerprint| told.iter().filter(|other| *other == key).count();
        told.iter().copied().find(|key| 2 * have(key) > count)
    }

    /// Returns the fingerprints of the node's key and the cluster's key, in that order, if they are known to
    /// differ.
    #[must_use]
    pub fn foreign_key(&self, replica: ReplicaId) -> Option<(KeyFingerprint, KeyFingerprint)> {
        let (theirs, cluster) = (*self.keys.get(&replica)?, self.cluster_key()?);
        (theirs != cluster).then_some((theirs, cluster))
    }

    /// Returns the nodes whose cluster key differs from the key of `local_replica`, each with its key
    /// fingerprint.
    pub fn other_keys(&self, own: ReplicaId) -> impl Iterator<Item = (&Node, KeyFingerprint)> {
        let ours = self.keys.get(&own).copied();
        let differ = self.keys.iter().filter(move |(_, theirs)| ours.is_some_and(|ours| ours != **theirs));
        differ.filter_map(|(replica, theirs)| Some((self.nodes.get(replica)?, *theirs)))
    }

    /// Returns an error if `local_replica` is still joining and has the wrong cluster key. Such a node must
    /// not enter the layout.
    pub(super) fn refuses_key(&self, own: ReplicaId, key_file: &str) -> Option<MembershipError> {
        let is_joining = self.nodes.get(&own).is_some_and(|node| node.state == NodeState::Joining);
        let (ours, theirs) = self.foreign_key(own).filter(|_| is_joining)?;
        Some(MembershipError::WrongClusterKey { ours, theirs, key_file: key_file.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn membership(nodes: &[(NodeState, Option<u8>)]) -> Membership {
        let node = |replica, state| Node {
            replica,
            name: format!("n{replica}"),
            region: "eu".to_owned(),
            address: String::new(),
            weight: 1,
            state,
            zone: String::new(),
            store_id: String::new(),
        };
        let nodes = || (1..).map(ReplicaId).zip(nodes);
        let keys = nodes().filter_map(|(replica, (_, key))| Some((replica, fingerprint((*key)?))));
        Membership {
            cluster_id: "c".to_owned(),
            epoch: 1,
            nodes: nodes().map(|(replica, (state, _))| (replica, node(replica, *state))).collect(),
            layout: Default::default(),
            voters: Vec::new(),
            leader: None,
            term: 1,
            keys: keys.collect::<BTreeMap<_, _>>(),
        }
    }

    fn fingerprint(byte: u8) -> KeyFingerprint {
        KeyFingerprint::from_bytes(&[byte; 8]).unwrap()
    }

    #[test]
    fn the_key_of_most_active_nodes_is_the_clusters() {
        use NodeState::{Active, Joining};
        let clusters = |nodes: &[_]| membership(nodes).cluster_key();
        assert_eq!(clusters(&[(Active, Some(1))]), Some(fingerprint(1)));
        assert_eq!(
            clusters(&[(Active, Some(2)), (Active, Some(1)), (Active, Some(1))]),
            Some(fingerprint(1))
        );
        assert_eq!(clusters(&[(Active, Some(1)), (Active, Some(2))]), None, "nobody can tell");
        assert_eq!(
            clusters(&[(Active, Some(2)), (Active, None), (Active, None)]),
            None,
            "most have not told"
        );
        let newcomers = [(Active, Some(1)), (Joining, Some(2)), (Joining, Some(2))];
        assert_eq!(clusters(&newcomers), Some(fingerprint(1)), "newcomers have no say");
    }

    #[test]
    fn who_has_another_key_is_named_and_kept_out_of_the_layout() {
        use NodeState::{Active, Joining};
        let seen = membership(&[(Active, Some(1)), (Active, Some(1)), (Active, Some(2)), (Joining, Some(3))]);
        assert_eq!(seen.foreign_key(ReplicaId(3)), Some((fingerprint(2), fingerprint(1))));
        assert_eq!(seen.foreign_key(ReplicaId(1)), None);
        let others: Vec<u16> = seen.other_keys(ReplicaId(1)).map(|(node, _)| node.replica.0).collect();
        assert_eq!(others, [3, 4]);
        assert!(seen.refuses_key(ReplicaId(3), "f").is_none(), "it is part of the layout already");
        assert!(matches!(seen.refuses_key(ReplicaId(4), "f"), Some(MembershipError::WrongClusterKey { .. })));
    }
}
