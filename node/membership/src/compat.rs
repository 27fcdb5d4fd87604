//! Deprecated names from earlier releases. Each public module re-exports its namesake here.

#![allow(deprecated, reason = "deprecated items refer to each other")]

pub(crate) mod root {
    use std::collections::{BTreeMap, BTreeSet};
    use std::sync::Arc;
    use std::time::Duration;

    use sojourn_base::security::KeyFingerprint;
    use sojourn_base::transport::PeerChannels;
    use sojourn_model::session::ReplicaId;
    use sojourn_storage::store::StoreError;

    use crate::{
        AddressAnnouncement, AddressBook, ChangeOutcome, ChangeRejection, ClusterState,
        DataDirectoryIdentity, JoinCandidate, LocalNode, Membership, MembershipChange,
        MembershipChangeImpact, MembershipError, MembershipHandle, MembershipServiceImpl, MembershipStore,
        NODE_WEIGHT_MAX, Node, PreRebalanceLayout, RecoveryGeneration, StartupService,
        fetch_key_fingerprints,
    };

    #[doc(hidden)]
    pub use crate::RecoveryGeneration as Lineage;

    #[deprecated(note = "renamed to `AddressAnnouncement`")]
    #[doc(hidden)]
    pub type Announcement = AddressAnnouncement;

    #[deprecated(note = "renamed to `JoinCandidate`")]
    #[doc(hidden)]
    pub type Candidate = JoinCandidate;

    #[deprecated(note = "renamed to `MembershipChange`")]
    #[doc(hidden)]
    pub type Change = MembershipChange;

    #[deprecated(note = "renamed to `MembershipChangeImpact`")]
    #[doc(hidden)]
    pub type ChangePlan = MembershipChangeImpact;

    #[deprecated(note = "renamed to `MembershipStore`")]
    #[doc(hidden)]
    pub type Disk = MembershipStore;

    #[deprecated(note = "renamed to `DataDirectoryIdentity`")]
    #[doc(hidden)]
    pub type DiskIdentity = DataDirectoryIdentity;

    #[deprecated(note = "renamed to `StartupService`")]
    #[doc(hidden)]
    pub type Lobby = StartupService;

    #[deprecated(note = "renamed to `MembershipHandle`")]
    #[doc(hidden)]
    pub type Members = MembershipHandle;

    #[deprecated(note = "renamed to `MembershipServiceImpl`")]
    #[doc(hidden)]
    pub type MembershipRpc = MembershipServiceImpl;

    #[deprecated(note = "renamed to `ChangeRejection`")]
    #[doc(hidden)]
    pub type Refusal = ChangeRejection;

    #[deprecated(note = "renamed to `PreRebalanceLayout`")]
    #[doc(hidden)]
    pub type Serving = PreRebalanceLayout;

    #[deprecated(note = "renamed to `NODE_WEIGHT_MAX`")]
    #[doc(hidden)]
    pub const WEIGHT_MAX: u32 = NODE_WEIGHT_MAX;

    #[deprecated(note = "renamed to `fetch_key_fingerprints`")]
    #[doc(hidden)]
    pub async fn keys_at(
        addresses: impl Iterator<Item = &String>,
        cluster_id: &str,
        channels: Arc<dyn PeerChannels>,
        request_timeout: Duration,
    ) -> Vec<(String, KeyFingerprint)> {
        fetch_key_fingerprints(addresses, cluster_id, channels, request_timeout).await
    }

    impl AddressBook {
        #[deprecated(note = "renamed to `record_local_address`")]
        #[doc(hidden)]
        pub fn announce(&mut self, local_replica: ReplicaId, address: &str, key: Option<KeyFingerprint>) {
            self.record_local_address(local_replica, address, key)
        }

        #[deprecated(note = "renamed to `merge_announcement`")]
        #[doc(hidden)]
        pub fn hear(&mut self, replica: ReplicaId, received: AddressAnnouncement) -> bool {
            self.merge_announcement(replica, received)
        }

        #[deprecated(note = "every supported release announces its address; use `merge_announcement`")]
        #[doc(hidden)]
        pub fn hear_unnumbered(&mut self, replica: ReplicaId, address: &str) -> bool {
            self.set_address_after_release_downgrade(replica, address)
        }

        #[deprecated(note = "renamed to `cluster_key_fingerprints`")]
        #[doc(hidden)]
        pub fn keys(&self, nodes: &BTreeMap<ReplicaId, Node>) -> BTreeMap<ReplicaId, KeyFingerprint> {
            self.cluster_key_fingerprints(nodes)
        }

        #[deprecated(note = "renamed to `copy_addresses_into`")]
        #[doc(hidden)]
        pub fn place(&self, nodes: &mut BTreeMap<ReplicaId, Node>) {
            self.copy_addresses_into(nodes)
        }
    }

    impl ClusterState {
        #[deprecated(note = "renamed to `is_bootstrapped`")]
        #[doc(hidden)]
        pub fn is_founded(&self) -> bool {
            self.is_bootstrapped()
        }

        #[deprecated(note = "renamed to `from_view`")]
        #[doc(hidden)]
        pub fn of(view: &Membership) -> Self {
            Self::from_view(view)
        }

        #[deprecated(note = "renamed to `recover_from_lost_majority`")]
        #[doc(hidden)]
        pub fn recovered(
            self,
            survivor: ReplicaId,
            lost: &BTreeSet<ReplicaId>,
        ) -> Result<Self, ChangeRejection> {
            self.recover_from_lost_majority(survivor, lost)
        }
    }

    impl DataDirectoryIdentity {
        #[deprecated(note = "renamed to `save_replica_id`")]
        #[doc(hidden)]
        pub async fn allot(&mut self, disk: &MembershipStore, replica: ReplicaId) -> Result<(), StoreError> {
            self.save_replica_id(disk, replica).await
        }

        #[deprecated(note = "renamed to `build_join_candidate`")]
        #[doc(hidden)]
        pub fn candidate(&self, local: &LocalNode) -> JoinCandidate {
            self.build_join_candidate(local)
        }

        #[deprecated(note = "renamed to `save_reported_node_weight`")]
        #[doc(hidden)]
        pub async fn weight_told(disk: &MembershipStore, local: &LocalNode) -> Result<(), StoreError> {
            Self::save_reported_node_weight(disk, local).await
        }
    }

    impl Membership {
        #[deprecated(note = "renamed to `majority_key_fingerprint`")]
        #[doc(hidden)]
        pub fn cluster_key(&self) -> Option<KeyFingerprint> {
            self.majority_key_fingerprint()
        }

        #[deprecated(note = "renamed to `find_cluster_key_mismatch`")]
        #[doc(hidden)]
        pub fn foreign_key(&self, replica: ReplicaId) -> Option<(KeyFingerprint, KeyFingerprint)> {
            self.find_cluster_key_mismatch(replica)
        }

        #[deprecated(note = "renamed to `is_node_removed`")]
        #[doc(hidden)]
        pub fn is_name_removed(&self, name: &str, region: &str) -> bool {
            self.is_node_removed(name, region)
        }

        #[deprecated(note = "renamed to `nodes_with_different_cluster_key`")]
        #[doc(hidden)]
        pub fn other_keys(&self, local_replica: ReplicaId) -> impl Iterator<Item = (&Node, KeyFingerprint)> {
            self.nodes_with_different_cluster_key(local_replica)
        }

        #[deprecated(note = "renamed to `preview_changes`")]
        #[doc(hidden)]
        pub fn plan(
            &self,
            changes: &[MembershipChange],
            voters_max: u32,
            is_reachable: impl Fn(ReplicaId) -> bool,
        ) -> Result<MembershipChangeImpact, ChangeRejection> {
            self.preview_changes(changes, voters_max, is_reachable)
        }

        #[deprecated(note = "renamed to `serves_traffic`")]
        #[doc(hidden)]
        pub fn takes_calls(&self, replica: ReplicaId) -> bool {
            self.serves_traffic(replica)
        }
    }

    impl MembershipChange {
        #[deprecated(note = "renamed to `with_joining_node_weight_resolved`")]
        #[doc(hidden)]
        pub fn settled(&self, nodes: &BTreeMap<ReplicaId, Node>) -> Self {
            self.with_joining_node_weight_resolved(nodes)
        }
    }

    impl MembershipHandle {
        #[deprecated(note = "renamed to `current_membership`")]
        #[doc(hidden)]
        pub fn current(&self) -> Arc<Membership> {
            self.current_membership()
        }

        #[deprecated(note = "renamed to `wait_for_disk_error`")]
        #[doc(hidden)]
        pub async fn disk_failed(&self) -> StoreError {
            self.wait_for_disk_error().await
        }

        #[deprecated(note = "renamed to `log_entry_lag_by_member`")]
        #[doc(hidden)]
        pub fn lag_entries(&self) -> BTreeMap<ReplicaId, u64> {
            self.log_entry_lag_by_member()
        }

        #[deprecated(note = "renamed to `last_log_term_and_index`")]
        #[doc(hidden)]
        pub async fn log_end(&self) -> Result<(u64, u64), MembershipError> {
            self.last_log_term_and_index().await
        }

        #[deprecated(note = "renamed to `rediscover_peer`")]
        #[doc(hidden)]
        pub fn meet_again(&self, replica: ReplicaId) {
            self.rediscover_peer(replica)
        }

        #[deprecated(note = "renamed to `raft_proposal_timeout`")]
        #[doc(hidden)]
        pub fn propose_timeout(&self) -> Duration {
            self.raft_proposal_timeout()
        }

        #[deprecated(note = "renamed to `propose_with_timeout`")]
        #[doc(hidden)]
        pub async fn propose_within(
            &self,
            timeout: Duration,
            change: &MembershipChange,
        ) -> Result<ChangeOutcome, MembershipError> {
            self.propose_with_timeout(timeout, change).await
        }

        #[deprecated(note = "renamed to `wait_for_fatal_error`")]
        #[doc(hidden)]
        pub async fn stopped(&self) -> MembershipError {
            self.wait_for_fatal_error().await
        }
    }

    impl RecoveryGeneration {
        #[deprecated(note = "renamed to `from_epoch`")]
        #[doc(hidden)]
        pub fn of_epoch(epoch: u64) -> Self {
            Self::from_epoch(epoch)
        }
    }
}

pub(crate) mod recovery {
    use std::collections::BTreeMap;

    use sojourn_model::session::ReplicaId;

    use crate::Node;
    use crate::recovery::{LostNodesAndPartitions, RecoveryError, RecoveryPeerStatus, SurvivorRaftState};

    #[deprecated(note = "renamed to `LostNodesAndPartitions`")]
    #[doc(hidden)]
    pub type GivenUp = LostNodesAndPartitions;

    #[deprecated(note = "renamed to `RecoveryPeerStatus`")]
    #[doc(hidden)]
    pub type Heard = RecoveryPeerStatus;

    #[deprecated(note = "renamed to `SurvivorRaftState`")]
    #[doc(hidden)]
    pub type Survivor = SurvivorRaftState;

    #[deprecated(note = "renamed to `RecoveryError`")]
    #[doc(hidden)]
    pub type Unfit = RecoveryError;

    impl SurvivorRaftState {
        #[deprecated(note = "renamed to `check_can_recover`")]
        #[doc(hidden)]
        pub fn check(
            &self,
            responses: &BTreeMap<ReplicaId, RecoveryPeerStatus>,
            lost: &[String],
        ) -> Result<LostNodesAndPartitions, RecoveryError> {
            self.check_can_recover(responses, lost)
        }

        #[deprecated(note = "renamed to `predict_losses_from_removing_nodes`")]
        #[doc(hidden)]
        pub fn given_up(&self, names: &[String]) -> LostNodesAndPartitions {
            self.predict_losses_from_removing_nodes(names)
        }

        #[deprecated(note = "renamed to `last_log_term_and_index`")]
        #[doc(hidden)]
        pub fn log_end(&self) -> (u64, u64) {
            self.last_log_term_and_index()
        }

        #[deprecated(note = "renamed to `other_nodes`")]
        #[doc(hidden)]
        pub fn others(&self) -> Vec<Node> {
            self.other_nodes()
        }
    }
}
