//! A new majority where most voters are lost for good.
//!
//! Raft goes on only while a majority of the voters answers. If they are lost with their disks, one of the
//! nodes that are left can go on alone: on its disk, while it does not run, it is made the only voter, and the lost
//! nodes are removed. The others take its log over once it calls them, since all of it is newer than
//! what they have. Sessions go on all the while, before, during and after.
//!
//! [`Survivor::recover`] is guarded: it refuses while a majority is there, where another node
//! knows more, and for nodes that are not named as lost or that answer after all. Should a majority that was
//! only out of reach come back, its nodes are told that they were removed, and stop
//! ([`super::state::Lineage`]).

use std::collections::{BTreeMap, BTreeSet};

use openraft::storage::RaftLogStorage;
use openraft::{CommittedLeaderId, RaftLogReader, Vote};
use sojourn_model::session::{Partition, ReplicaId};
use sojourn_storage::store::keys::{MetaValue, RaftKey, StoreKey};
use sojourn_storage::store::{Batch, Store, StoreError, Tree};

use super::disk::{self, Disk};
use super::log_store::LogStore;
use super::raft_types::{LogId, RaftPeer, SnapshotMeta, StoredMembership, raft_id, replica_of};
use super::state_machine::{Applied, StoredSnapshot};
use super::{ClusterState, MembershipError, Node, NodeState, Refusal};

/// What another node says of itself; none of those that do not answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heard {
    /// Term and index of the last entry in its log.
    pub log_end: (u64, u64),
    /// The nodes that it is linked to.
    pub linked: BTreeSet<ReplicaId>,
}

/// Why a majority is not replaced.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unfit {
    /// The disk holds no member of a cluster.
    #[error(
        "this data directory has never belonged to a cluster member; run the recovery on a node that was a \
         member"
    )]
    NoMember,
    /// The node was removed.
    #[error("replica {0} was removed from the cluster; run the recovery on a node that is still a member")]
    Removed(ReplicaId),
    /// Raft can go on.
    #[error(
        "no recovery is needed: {there} of {voters} voters are available, including this node; start it, and \
         they will elect a leader"
    )]
    MajorityIsThere {
        /// Voters that are there.
        there: usize,
        /// All voters.
        voters: usize,
    },
    /// Another node has a newer log.
    #[error("{0} has a newer membership log than this node; run the recovery on that node")]
    NewerElsewhere(String),
    /// Nodes are silent and were not said to be lost.
    #[error(
        "{} did not respond. Start every node that still has its data directory. If all of these nodes are \
         permanently lost, confirm that with --lost {}", .0.join(", "), .0.join(",")
    )]
    Silent(Vec<String>),
    /// A node is said to be lost and answers, or another one is linked to it.
    #[error("{0} is not lost: it responds, or a responding node is connected to it")]
    NotLost(String),
    /// No node of the cluster has this name.
    #[error("this cluster has no node named {0}")]
    Unknown(String),
}

/// What was given up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GivenUp {
    /// The nodes that are removed now.
    pub nodes: Vec<String>,
    /// Partitions that only they held.
    pub partitions: Vec<Partition>,
}

/// A node that is left, by its disk.
pub struct Survivor {
    replica: ReplicaId,
    state: ClusterState,
    voters: Vec<BTreeSet<ReplicaId>>,
    log_end: LogId,
    vote_term: u64,
}

impl Survivor {
    /// Reads the disk of a node that does not run. What is in its log counts as agreed on: the lost
    /// majority may have done so.
    ///
    /// # Errors
    /// The disk fails, or is of no member.
    pub async fn read(disk: &Disk) -> Result<Self, MembershipError> {
        let replica = disk.run(ReplicaId::get).await?;
        let mut applied: Applied = disk.read(RaftKey::StateMachine).await?.unwrap_or_default();
        let mut log = LogStore::new(disk.clone());
        let stopped =
            |error: super::raft_types::StorageError| MembershipError::Stopped { detail: error.to_string() };
        let next = applied.last.map_or(0, |last| last.index + 1);
        for entry in log.try_get_log_entries(next..).await.map_err(stopped)? {
            applied.apply(entry);
        }
        let vote_term = log.read_vote().await.map_err(stopped)?.map_or(0, |vote| vote.leader_id().term);
        let (Some(replica), Some(log_end)) = (replica, applied.last) else {
            return Err(Unfit::NoMember.into());
        };
        match applied.state.nodes.get(&replica).map(|node| node.state) {
            None => return Err(Unfit::NoMember.into()),
            Some(NodeState::Removed) => return Err(Unfit::Removed(replica).into()),
            Some(_) => {}
        }
        let voters = applied.membership.membership().get_joint_config();
        let voters = voters.iter().map(|set| set.iter().copied().map(replica_of).collect()).collect();
        Ok(Self { replica, state: applied.state, voters, log_end, vote_term })
    }

    /// The other nodes, which are to be asked whether they are there. A removal that this node's log holds
    /// may never have been agreed on, so voters count until they are voters no more.
    #[must_use]
    pub fn others(&self) -> Vec<Node> {
        let votes = |node: &Node| self.voters.iter().any(|voters| voters.contains(&node.replica));
        let counts = |node: &&Node| node.state != NodeState::Removed || votes(node);
        let others = self.state.nodes.values().filter(|node| node.replica != self.replica);
        others.filter(counts).cloned().collect()
    }

    /// Whether this node may go on without the nodes named as lost. `heard` are those that answered.
    ///
    /// # Errors
    /// Why not.
    pub fn check(&self, heard: &BTreeMap<ReplicaId, Heard>, lost: &[String]) -> Result<GivenUp, Unfit> {
        let others = self.others();
        let is_there = |replica: &ReplicaId| *replica == self.replica || heard.contains_key(replica);
        // While voters change there are two sets, and each must agree.
        let there = |voters: &BTreeSet<ReplicaId>| voters.iter().filter(|voter| is_there(voter)).count();
        if let Some(voters) = self.voters.first()
            && self.voters.iter().all(|voters| 2 * there(voters) > voters.len())
        {
            return Err(Unfit::MajorityIsThere { there: there(voters), voters: voters.len() });
        }
        let name = |replica: &ReplicaId| {
            self.state.nodes.get(replica).map_or_else(String::new, |node| node.name.clone())
        };
        if let Some((newer, _)) = heard.iter().find(|(_, heard)| heard.log_end > self.log_end()) {
            return Err(Unfit::NewerElsewhere(name(newer)));
        }
        let is_known = |name: &String| self.state.nodes.values().any(|node| node.name == *name);
        if let Some(unknown) = lost.iter().find(|lost| !is_known(lost)) {
            return Err(Unfit::Unknown(unknown.clone()));
        }
        let is_linked = |node: &Node| heard.values().any(|heard| heard.linked.contains(&node.replica));
        let is_lost = |node: &&Node| lost.contains(&node.name);
        if let Some(alive) =
            others.iter().filter(is_lost).find(|node| is_there(&node.replica) || is_linked(node))
        {
            return Err(Unfit::NotLost(alive.name.clone()));
        }
        // An operator has given up those that are removed.
        let living = others.iter().filter(|node| node.state != NodeState::Removed);
        let silent = living.filter(|node| !is_there(&node.replica));
        let unnamed: Vec<String> =
            silent.filter(|node| !is_lost(node)).map(|node| node.name.clone()).collect();
        if !unnamed.is_empty() {
            return Err(Unfit::Silent(unnamed));
        }
        Ok(self.given_up(lost))
    }

    /// Term and index of the last entry in this node's log.
    #[must_use]
    pub fn log_end(&self) -> (u64, u64) {
        (self.log_end.leader_id.term, self.log_end.index)
    }

    /// What is gone with the nodes of these names.
    #[must_use]
    pub fn given_up(&self, names: &[String]) -> GivenUp {
        let lost = self.lost(names);
        let layout = self.state.layout();
        let partitions = (0..=u16::MAX).map(Partition).zip(&layout.partitions);
        let gone = partitions
            .filter(|(_, regions)| regions.values().flatten().all(|replica| lost.contains(replica)));
        let nodes = self.state.nodes.values().filter(|node| lost.contains(&node.replica));
        GivenUp {
            nodes: nodes.map(|node| node.name.clone()).collect(),
            partitions: gone.map(|(partition, _)| partition).collect(),
        }
    }

    fn lost(&self, names: &[String]) -> BTreeSet<ReplicaId> {
        self.others().iter().filter(|node| names.contains(&node.name)).map(|node| node.replica).collect()
    }

    /// Makes this node the only voter, from its next start on, and removes the lost ones.
    ///
    /// # Errors
    /// [`Self::check`] refuses, or the disk fails; then nothing has changed.
    pub async fn recover(
        self,
        disk: &Disk,
        heard: &BTreeMap<ReplicaId, Heard>,
        lost: &[String],
    ) -> Result<GivenUp, MembershipError> {
        let given_up = self.check(heard, lost)?;
        let state = self.state.clone().recovered(self.replica, &self.lost(lost))?;
        let own = state.nodes.get(&self.replica).ok_or(Refusal::UnknownReplica { replica: self.replica })?;
        let id = raft_id(self.replica);
        // Beyond all that lost voters may reach by themselves, so that what they send is older for ever. What
        // others have that is not in here is replaced, as by any snapshot of a newer leader.
        let term = state.epoch.max(self.vote_term + 1);
        let last = LogId::new(CommittedLeaderId::new(term, id), state.epoch);
        let voters =
            openraft::Membership::new(vec![BTreeSet::from([id])], BTreeMap::from([(id, RaftPeer::of(own))]));
        let membership = StoredMembership::new(Some(last), voters);
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: membership.clone(),
            snapshot_id: last.to_string(),
        };
        let snapshot = StoredSnapshot { meta, state: state.clone() };
        let applied = Applied { last: Some(last), membership, state };
        let write = move |store: &dyn Store| -> Result<(), StoreError> {
            let mut batch = Batch::default();
            for (key, _) in
                store.scan(Tree::Raft, &RaftKey::Log(0).encode(), &RaftKey::log_end(), usize::MAX)?
            {
                batch.remove(Tree::Raft, key);
            }
            disk::put(&mut batch, RaftKey::Vote, &Vote::new(term, id))?;
            disk::put(&mut batch, RaftKey::LastPurged, &last)?;
            disk::put(&mut batch, RaftKey::StateMachine, &applied)?;
            disk::put(&mut batch, RaftKey::Snapshot, &snapshot)?;
            // All of it or nothing, however this ends.
            store.apply(batch)?;
            store.sync()
        };
        disk.run(write).await?;
        Ok(given_up)
    }
}
