//! Publishes a new membership view whenever the cluster state, leader, term, voters, addresses or key
//! fingerprints change.

use std::collections::BTreeMap;
use std::sync::Arc;

use sojourn_model::placement::Layout;
use sojourn_model::session::ReplicaId;
use tokio::sync::watch;

use super::addresses::AddressBook;
use super::raft_types::{RaftMetrics, to_raft_id, to_replica_id};
use super::{ClusterState, Membership, MembershipError, NodeState};

/// The sending end of a watch channel for the error that forces this node to stop. The channel contains
/// `None` until such an error occurs.
pub(super) type FatalErrorSender = watch::Sender<Option<MembershipError>>;

/// The background task that builds the `Membership` value that the rest of the node watches. It combines the
/// committed cluster state, Raft's current leader and voters, and the peers' latest addresses.
pub(super) struct MembershipPublisher {
    pub(super) local_replica_id: ReplicaId,
    /// The path of this node's cluster key file, for log and error messages.
    pub(super) cluster_key_path: String,
    pub(super) committed_state: watch::Receiver<Arc<ClusterState>>,
    /// A committed state from another node, which may be ahead of `committed_state`.
    pub(super) fetched_state: watch::Receiver<Arc<ClusterState>>,
    pub(super) raft_metrics: watch::Receiver<RaftMetrics>,
    pub(super) address_book: watch::Receiver<AddressBook>,
    pub(super) membership_sender: watch::Sender<Arc<Membership>>,
    pub(super) fatal_error_sender: Arc<FatalErrorSender>,
}

impl MembershipPublisher {
    /// Publishes a new `Membership` value whenever the cluster state, Raft's status or a peer address
    /// changes. Runs until Raft shuts down.
    pub(super) async fn run(mut self) {
        loop {
            self.publish_if_changed();
            let changed = tokio::select! {
                changed = self.committed_state.changed() => changed,
                Ok(()) = self.fetched_state.changed() => Ok(()),
                changed = self.raft_metrics.changed() => changed,
                changed = self.address_book.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    fn publish_if_changed(&mut self) {
        let applied = self.committed_state.borrow_and_update().clone();
        let fetched = self.fetched_state.borrow_and_update().clone();
        let state = if fetched.epoch > applied.epoch { fetched } else { applied };
        let metrics = self.raft_metrics.borrow_and_update().clone();
        let book = self.address_book.borrow_and_update().clone();
        if let Err(fatal) = &metrics.running_state {
            let detail = fatal.to_string();
            self.fatal_error_sender.send_replace(Some(MembershipError::Stopped { detail }));
        }
        if state
            .nodes
            .get(&self.local_replica_id)
            .is_some_and(|local_node| local_node.state == NodeState::Removed)
        {
            self.fatal_error_sender
                .send_replace(Some(MembershipError::Removed { replica: self.local_replica_id }));
        }
        self.membership_sender.send_if_modified(|view| {
            let Some(next) = build_membership_if_changed(view, &state, &metrics, &book) else { return false };
            if next.keys != view.keys {
                self.handle_cluster_key_mismatches(view, &next);
            }
            *view = Arc::new(next);
            true
        });
    }

    /// Logs a warning for each peer that has just reported a cluster key that differs from this node's key.
    /// Stops this node if it is still joining and its key differs from the majority's key.
    fn handle_cluster_key_mismatches(&self, before: &Membership, view: &Membership) {
        let mismatches = view.nodes_with_different_cluster_key(self.local_replica_id);
        for (node, theirs) in
            mismatches.filter(|(node, theirs)| before.keys.get(&node.replica) != Some(theirs))
        {
            sojourn_base::warn!(
                node = node.name, region = node.region, %theirs, ours = ?view.keys.get(&self.local_replica_id),
                "WRONG_CLUSTER_KEY: another node uses a different cluster key; compare keys.cluster_key_file \
                 on both nodes (on this node: {})", self.cluster_key_path
            );
        }
        if let Some(error) =
            view.joining_node_key_mismatch_error(self.local_replica_id, &self.cluster_key_path)
        {
            self.fatal_error_sender.send_replace(Some(error));
        }
    }
}

/// Builds the `Membership` value that the node starts with, before Raft is running. The nodes come from
/// `state`, and their latest addresses and key fingerprints come from `book`.
pub(super) fn build_initial_membership(state: &ClusterState, book: &AddressBook) -> Membership {
    let mut membership = Membership::from(state);
    book.copy_addresses_into(&mut membership.nodes);
    membership.keys = book.cluster_key_fingerprints(&membership.nodes);
    membership
}

impl From<&ClusterState> for Membership {
    /// Builds a `Membership` value from the cluster state alone. The voters, leader, term and key
    /// fingerprints are left empty, because the state does not contain them.
    fn from(state: &ClusterState) -> Self {
        Self {
            cluster_id: state.cluster_id.clone(),
            epoch: state.epoch,
            nodes: state.nodes.clone(),
            layout: Arc::new(state.layout()),
            voters: Vec::new(),
            leader: None,
            term: 0,
            keys: BTreeMap::new(),
        }
    }
}

/// Builds a new `Membership` value from the latest cluster state, Raft status and addresses. Returns `None`
/// if nothing has changed since `view`.
fn build_membership_if_changed(
    view: &Membership,
    state: &ClusterState,
    metrics: &RaftMetrics,
    book: &AddressBook,
) -> Option<Membership> {
    let voters: Vec<ReplicaId> =
        metrics.membership_config.membership().voter_ids().map(to_replica_id).collect();
    let leader = metrics.current_leader.map(to_replica_id);
    let is_state_newer = state.epoch > view.epoch;
    // The view may be ahead of the applied state, because it starts from the state in the seed's join
    // response.
    let mut nodes = if is_state_newer { state.nodes.clone() } else { view.nodes.clone() };
    book.copy_addresses_into(&mut nodes);
    let keys = book.cluster_key_fingerprints(&nodes);
    let is_raft_unchanged = (&view.voters, view.leader, view.term) == (&voters, leader, metrics.current_term);
    if is_raft_unchanged && !is_state_newer && (&view.nodes, &view.keys) == (&nodes, &keys) {
        return None;
    }
    let (layout, epoch) = if is_state_newer {
        (reuse_or_compute_layout(view, state), state.epoch)
    } else {
        (view.layout.clone(), view.epoch)
    };
    let cluster_id = if state.is_bootstrapped() { state.cluster_id.clone() } else { view.cluster_id.clone() };
    let term = metrics.current_term;
    Some(Membership { cluster_id, epoch, nodes, layout, voters, leader, term, keys })
}

/// Returns the assignment of partitions to nodes (the layout) for `state`. Reuses the layout in `view` if it
/// is still current, to avoid recomputing it.
fn reuse_or_compute_layout(view: &Membership, state: &ClusterState) -> Arc<Layout> {
    let is_current = state.serving.is_none() && view.layout.version == state.layout_version;
    if is_current && view.layout.next.is_none() && view.layout.partition_count == state.partition_count {
        return view.layout.clone();
    }
    Arc::new(state.layout())
}

/// Returns all Raft members, mapped to `true` for voters and `false` for learners.
pub(super) fn voter_status_by_member(metrics: &RaftMetrics) -> BTreeMap<ReplicaId, bool> {
    let membership = metrics.membership_config.membership();
    let voters: Vec<u64> = membership.voter_ids().collect();
    let member = |(id, _): (&u64, _)| (to_replica_id(*id), voters.contains(id));
    membership.nodes().map(member).collect()
}

/// Returns whether `replica` has acknowledged every entry in the Raft leader's log. `metrics` must come from
/// the leader.
pub(super) fn is_caught_up_with_leader(metrics: &RaftMetrics, replica: ReplicaId) -> bool {
    if metrics.id == to_raft_id(replica) {
        return true;
    }
    let matched = metrics.replication.as_ref().and_then(|progress| *progress.get(&to_raft_id(replica))?);
    matched.is_some_and(|matched| Some(matched.index) >= metrics.last_log_index)
}
