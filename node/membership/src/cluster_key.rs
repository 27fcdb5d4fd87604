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
    /// Returns the fingerprint of the cluster key (shared secret) that a majority of the active nodes report
    /// using. Returns `None` if no key has a majority.
    #[must_use]
    pub fn majority_key_fingerprint(&self) -> Option<KeyFingerprint> {
        let active = self.nodes.values().filter(|node| node.state == NodeState::Active);
        let mut announced = Vec::new();
        let mut active_count = 0;
        for node in active {
            active_count += 1;
            announced.extend(self.keys.get(&node.replica).copied());
        }
        let nodes_with_key = |key: &KeyFingerprint| announced.iter().filter(|other| *other == key).count();
        announced.iter().copied().find(|key| 2 * nodes_with_key(key) > active_count)
    }

    /// Checks whether a node uses a different cluster key than the majority of the active nodes. If so,
    /// returns the fingerprints of the node's key and of the majority's key, in that order. Returns `None` if
    /// the keys match or either is unknown.
    #[must_use]
    pub fn find_cluster_key_mismatch(&self, replica: ReplicaId) -> Option<(KeyFingerprint, KeyFingerprint)> {
        let node_key = *self.keys.get(&replica)?;
        let cluster = self.majority_key_fingerprint()?;
        (node_key != cluster).then_some((node_key, cluster))
    }

    /// Returns the nodes whose cluster key differs from the key of `local_replica`, each with its key
    /// fingerprint.
    pub fn nodes_with_different_cluster_key(
        &self,
        local_replica: ReplicaId,
    ) -> impl Iterator<Item = (&Node, KeyFingerprint)> {
        let local_key = self.keys.get(&local_replica).copied();
        let mismatches = self
            .keys
            .iter()
            .filter(move |(_, peer_key)| local_key.is_some_and(|local_key| local_key != **peer_key));
        mismatches.filter_map(|(replica, peer_key)| Some((self.nodes.get(replica)?, *peer_key)))
    }

    /// Returns an error if the local node is still joining, and its cluster key (shared secret) differs from
    /// the key of most active nodes. Such a node must not be assigned partitions, because sessions are stored
    /// under hashes that depend on that key.
    pub(super) fn joining_node_key_mismatch_error(
        &self,
        local_replica: ReplicaId,
        key_file: &str,
    ) -> Option<MembershipError> {
        let is_joining = self.nodes.get(&local_replica).is_some_and(|node| node.state == NodeState::Joining);
        let (ours, theirs) = self.find_cluster_key_mismatch(local_replica).filter(|_| is_joining)?;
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
    fn cluster_key_is_majority_key_of_active_nodes() {
        use NodeState::{Active, Joining};
        let clusters = |nodes: &[_]| membership(nodes).majority_key_fingerprint();
        assert_eq!(clusters(&[(Active, Some(1))]), Some(fingerprint(1)));
        assert_eq!(
            clusters(&[(Active, Some(2)), (Active, Some(1)), (Active, Some(1))]),
            Some(fingerprint(1))
        );
        assert_eq!(
            clusters(&[(Active, Some(1)), (Active, Some(2))]),
            None,
            "a tie must not determine a cluster key"
        );
        assert_eq!(
            clusters(&[(Active, Some(2)), (Active, None), (Active, None)]),
            None,
            "no key must be chosen until a majority has reported one"
        );
        let newcomers = [(Active, Some(1)), (Joining, Some(2)), (Joining, Some(2))];
        assert_eq!(
            clusters(&newcomers),
            Some(fingerprint(1)),
            "joining nodes must not count toward the majority"
        );
    }

    #[test]
    fn reports_key_mismatches_and_rejects_only_joining_nodes() {
        use NodeState::{Active, Joining};
        let seen = membership(&[(Active, Some(1)), (Active, Some(1)), (Active, Some(2)), (Joining, Some(3))]);
        assert_eq!(seen.find_cluster_key_mismatch(ReplicaId(3)), Some((fingerprint(2), fingerprint(1))));
        assert_eq!(seen.find_cluster_key_mismatch(ReplicaId(1)), None);
        let others: Vec<u16> =
            seen.nodes_with_different_cluster_key(ReplicaId(1)).map(|(node, _)| node.replica.0).collect();
        assert_eq!(others, [3, 4]);
        assert!(
            seen.joining_node_key_mismatch_error(ReplicaId(3), "f").is_none(),
            "a node already in the layout must not be rejected"
        );
        assert!(matches!(
            seen.joining_node_key_mismatch_error(ReplicaId(4), "f"),
            Some(MembershipError::WrongClusterKey { .. })
        ));
    }
}
