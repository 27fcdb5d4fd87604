//! Recovers the membership after a majority of the Raft voters is permanently lost.
//!
//! Raft makes progress only while a majority of the voters responds. Recovery rewrites the Raft state on the
//! disk of one stopped, surviving node. The new state makes that node the only voter, and removes the lost
//! nodes. The other survivors adopt the new log when the node contacts them, because it is newer than theirs.
//! Sessions keep working throughout.
//!
//! [`SurvivorRaftState::recover`] fails if a majority is still available, if another node has a newer log, if an
//! unresponsive node was not declared lost, or if a node that was declared lost is alive. If the old majority
//! was only unreachable and returns, its nodes learn that they were removed, and stop (see
//! [`super::state::RecoveryGeneration`]).

use std::collections::{BTreeMap, BTreeSet};

use openraft::storage::RaftLogStorage;
use openraft::{CommittedLeaderId, RaftLogReader, Vote};
use sojourn_model::session::{Partition, ReplicaId};
use sojourn_storage::store::keys::{RaftKey, StoreKey, StoreMetadataValue};
use sojourn_storage::store::{Batch, Store, StoreError, Tree};

use super::disk::{self, MembershipStore};
use super::log_store::RaftLogStore;
use super::raft_types::{LogId, RaftPeer, SnapshotMeta, StoredMembership, to_raft_id, to_replica_id};
use super::state_machine::{AppliedState, StoredSnapshot};
use super::{ChangeRejection, ClusterState, MembershipError, Node, NodeState};

pub use super::error::RecoveryError;
#[doc(hidden)]
pub use crate::compat::recovery::*;

/// The status that a reachable peer reports while an operator recovers the cluster from the permanent loss of
/// its Raft majority.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryPeerStatus {
    /// The term and index of the last entry in the peer's Raft log.
    pub log_end: (u64, u64),
    /// The nodes to which the peer currently has a replication connection, which proves that they are
    /// running.
    pub linked: BTreeSet<ReplicaId>,
}

/// The nodes and partitions that the cluster permanently gives up when it recovers from the loss of its Raft
/// majority.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostNodesAndPartitions {
    /// The names of the nodes that the recovery removes.
    pub nodes: Vec<String>,
    /// The partitions whose data is lost, because all of their replicas were on the removed nodes.
    pub partitions: Vec<Partition>,
}

/// The Raft state of a surviving node, read from its disk in order to recover the cluster after most voters
/// were permanently lost.
pub struct SurvivorRaftState {
    local_replica_id: ReplicaId,
    cluster_state: ClusterState,
    /// The sets of Raft voters. There is normally one set, but there are two while Raft changes its voters
    /// (joint consensus).
    voter_sets: Vec<BTreeSet<ReplicaId>>,
    last_log_id: LogId,
    last_vote_term: u64,
}

impl SurvivorRaftState {
    /// Reads the Raft state from the disk of a stopped node. All log entries are treated as committed,
    /// because the lost voters may have committed them without informing this node.
    ///
    /// # Errors
    /// Fails if the disk cannot be read, or does not belong to a current member.
    pub async fn read(disk: &MembershipStore) -> Result<Self, MembershipError> {
        let local_replica_id = disk.run_on_store(ReplicaId::get).await?;
        let mut applied: AppliedState =
            disk.read_raft_value(RaftKey::StateMachine).await?.unwrap_or_default();
        let mut log = RaftLogStore::new(disk.clone());
        let to_membership_error =
            |error: super::raft_types::StorageError| MembershipError::Stopped { detail: error.to_string() };
        let next_index = applied.last_applied_log_id.map_or(0, |last| last.index + 1);
        for entry in log.try_get_log_entries(next_index..).await.map_err(to_membership_error)? {
            applied.apply_log_entry(entry);
        }
        let last_vote_term =
            log.read_vote().await.map_err(to_membership_error)?.map_or(0, |vote| vote.leader_id().term);
        let (Some(local_replica_id), Some(last_log_id)) = (local_replica_id, applied.last_applied_log_id)
        else {
            return Err(RecoveryError::NoMember.into());
        };
        match applied.state.nodes.get(&local_replica_id).map(|node| node.state) {
            None => return Err(RecoveryError::NoMember.into()),
            Some(NodeState::Removed) => return Err(RecoveryError::Removed(local_replica_id).into()),
            Some(_) => {}
        }
        let voter_sets = applied.membership.membership().get_joint_config();
        let voter_sets =
            voter_sets.iter().map(|set| set.iter().copied().map(to_replica_id).collect()).collect();
        Ok(Self { local_replica_id, cluster_state: applied.state, voter_sets, last_log_id, last_vote_term })
    }

    /// Returns the nodes other than this one. All of them must be contacted before this node recovers the
    /// cluster from the loss of its Raft majority.
    ///
    /// A removed node is included as long as it is still a voter, because the log entry that removed it may
    /// never have been committed.
    #[must_use]
    pub fn other_nodes(&self) -> Vec<Node> {
        let is_voter = |node: &Node| self.voter_sets.iter().any(|voters| voters.contains(&node.replica));
        let must_contact = |node: &&Node| node.state != NodeState::Removed || is_voter(node);
        let others = self.cluster_state.nodes.values().filter(|node| node.replica != self.local_replica_id);
        others.filter(must_contact).cloned().collect()
    }

    /// Checks that this node may recover the cluster from the loss of its Raft majority, by removing the
    /// nodes named in `lost`. `responses` contains the status of each peer that responded. Returns the nodes
    /// and partitions that would be permanently lost.
    ///
    /// # Errors
    /// Returns the reason that the recovery is unsafe or unnecessary.
    pub fn check_can_recover(
        &self,
        responses: &BTreeMap<ReplicaId, RecoveryPeerStatus>,
        lost: &[String],
    ) -> Result<LostNodesAndPartitions, RecoveryError> {
        let others = self.other_nodes();
        let is_available =
            |replica: &ReplicaId| *replica == self.local_replica_id || responses.contains_key(replica);
        // A joint configuration has two voter sets, and Raft needs a majority in both.
        let available_count =
            |voters: &BTreeSet<ReplicaId>| voters.iter().filter(|voter| is_available(voter)).count();
        if let Some(voters) = self.voter_sets.first()
            && self.voter_sets.iter().all(|voters| 2 * available_count(voters) > voters.len())
        {
            return Err(RecoveryError::MajorityIsThere {
                there: available_count(voters),
                voters: voters.len(),
            });
        }
        let name = |replica: &ReplicaId| {
            self.cluster_state.nodes.get(replica).map_or_else(String::new, |node| node.name.clone())
        };
        if let Some((newer_replica, _)) =
            responses.iter().find(|(_, responses)| responses.log_end > self.last_log_term_and_index())
        {
            return Err(RecoveryError::NewerElsewhere(name(newer_replica)));
        }
        let is_known = |name: &String| self.cluster_state.nodes.values().any(|node| node.name == *name);
        if let Some(unknown) = lost.iter().find(|lost| !is_known(lost)) {
            return Err(RecoveryError::Unknown(unknown.clone()));
        }
        let is_linked =
            |node: &Node| responses.values().any(|responses| responses.linked.contains(&node.replica));
        let is_lost = |node: &&Node| lost.contains(&node.name);
        if let Some(alive) =
            others.iter().filter(is_lost).find(|node| is_available(&node.replica) || is_linked(node))
        {
            return Err(RecoveryError::NotLost(alive.name.clone()));
        }
        // Removed nodes need not be declared lost, because an operator has already removed them.
        let members = others.iter().filter(|node| node.state != NodeState::Removed);
        let unresponsive = members.filter(|node| !is_available(&node.replica));
        let undeclared: Vec<String> =
            unresponsive.filter(|node| !is_lost(node)).map(|node| node.name.clone()).collect();
        if !undeclared.is_empty() {
            return Err(RecoveryError::Silent(undeclared));
        }
        Ok(self.predict_losses_from_removing_nodes(lost))
    }

    /// Returns the term and index of the last entry in this node's Raft log.
    #[must_use]
    pub fn last_log_term_and_index(&self) -> (u64, u64) {
        (self.last_log_id.leader_id.term, self.last_log_id.index)
    }

    /// Returns the nodes and partitions that would be lost by removing the nodes with these names.
    #[must_use]
    pub fn predict_losses_from_removing_nodes(&self, names: &[String]) -> LostNodesAndPartitions {
        let lost = self.replica_ids_by_name(names);
        let layout = self.cluster_state.layout();
        let partitions = (0..=u16::MAX).map(Partition).zip(&layout.partitions);
        let lost_partitions = partitions
            .filter(|(_, regions)| regions.values().flatten().all(|replica| lost.contains(replica)));
        let nodes = self.cluster_state.nodes.values().filter(|node| lost.contains(&node.replica));
        LostNodesAndPartitions {
            nodes: nodes.map(|node| node.name.clone()).collect(),
            partitions: lost_partitions.map(|(partition, _)| partition).collect(),
        }
    }

    fn replica_ids_by_name(&self, names: &[String]) -> BTreeSet<ReplicaId> {
        self.other_nodes().iter().filter(|node| names.contains(&node.name)).map(|node| node.replica).collect()
    }

    /// Recovers from the loss of the Raft majority, by rewriting the Raft state on disk so that this node is
    /// the only voter and the `lost` nodes are removed. The new state takes effect at the node's next start.
    ///
    /// # Errors
    /// Fails if [`Self::check_can_recover`] rejects the recovery or the disk fails. The stored state is then
    /// unchanged.
    pub async fn recover(
        self,
        disk: &MembershipStore,
        responses: &BTreeMap<ReplicaId, RecoveryPeerStatus>,
        lost: &[String],
    ) -> Result<LostNodesAndPartitions, MembershipError> {
        let losses = self.check_can_recover(responses, lost)?;
        let state = self
            .cluster_state
            .clone()
            .recover_from_lost_majority(self.local_replica_id, &self.replica_ids_by_name(lost))?;
        let local_node = state
            .nodes
            .get(&self.local_replica_id)
            .ok_or(ChangeRejection::UnknownReplica { replica: self.local_replica_id })?;
        let id = to_raft_id(self.local_replica_id);
        // The new epoch is far beyond any term or index that the lost voters can reach, so their messages
        // always look stale. Other survivors replace their state with this one, as with any snapshot from a
        // newer leader.
        let term = state.epoch.max(self.last_vote_term + 1);
        let last = LogId::new(CommittedLeaderId::new(term, id), state.epoch);
        let voters = openraft::Membership::new(
            vec![BTreeSet::from([id])],
            BTreeMap::from([(id, RaftPeer::from_node(local_node))]),
        );
        let membership = StoredMembership::new(Some(last), voters);
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: membership.clone(),
            snapshot_id: last.to_string(),
        };
        let snapshot = StoredSnapshot { meta, state: state.clone() };
        let applied = AppliedState { last_applied_log_id: Some(last), membership, state };
        let write = move |store: &dyn Store| -> Result<(), StoreError> {
            let mut batch = Batch::default();
            for (key, _) in
                store.scan(Tree::Raft, &RaftKey::Log(0).encode(), &RaftKey::log_upper_bound(), usize::MAX)?
            {
                batch.remove(Tree::Raft, key);
            }
            disk::put_raft_value(&mut batch, RaftKey::Vote, &Vote::new(term, id))?;
            disk::put_raft_value(&mut batch, RaftKey::LastPurged, &last)?;
            disk::put_raft_value(&mut batch, RaftKey::StateMachine, &applied)?;
            disk::put_raft_value(&mut batch, RaftKey::Snapshot, &snapshot)?;
            // One atomic batch, so that a crash leaves either the old state or the new state.
            store.apply(batch)?;
            store.sync()
        };
        disk.run_on_store(write).await?;
        Ok(losses)
    }
}
