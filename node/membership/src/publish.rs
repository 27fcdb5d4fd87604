//! Publishes a new membership view whenever the cluster state, leader, term, voters, addresses or key
//! fingerprints change.

use std::collections::BTreeMap;
use std::sync::Arc;

use sojourn_model::placement::Layout;
use sojourn_model::session::ReplicaId;
use tokio::sync::watch;

use super::addresses::AddressBook;
use super::raft_types::{RaftMetrics, raft_id, to_replica_id};
use super::{ClusterState, Membership, MembershipError, NodeState};

/// The sending end of a watch channel for the error that forces this node to stop. The channel contains
/// `None` until such an error occurs.
pub(super) type FatalErrorSender = watch::Sender<Option<MembershipError>>;

/// The background task that builds the `Membership` value that the rest of the node watches. It combines the
/// committed cluster state, Raft's current leader and voters, and the peers' latest addresses.
pub(super) struct ViewPublisher {
    pub(super) replica: ReplicaId,
    /// The path of this node's cluster key file, for log and error messages.
    pub(super) key_file: String,
    pub(super) committed_state: watch::Receiver<Arc<ClusterState>>,
    pub(super) metrics: watch::Receiver<RaftMetrics>,
    pub(super) address_book: watch::Receiver<AddressBook>,
    pub(super) view: watch::Sender<Arc<Membership>>,
    pub(super) fatal_error: Arc<FatalErrorSender>,
}

impl ViewPublisher {
    /// Publishes a new `Membership` value whenever the cluster state, Raft's status or a peer address
    /// changes. Runs until Raft shuts down.
    pub(super) async fn run(mut self) {
        loop {
            self.publish();
            let changed = tokio::select! {
                changed = self.committed_state.changed() => changed,
                changed = self.metrics.changed() => changed,
                changed = self.address_book.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    fn publish(&mut self) {
        let state = self.committed_state.borrow_and_update().clone();
        let metrics = self.metrics.borrow_and_update().clone();
        let book = self.address_book.borrow_and_update().clone();
        if let Err(fatal) = &metrics.running_state {
            let detail = fatal.to_string();
            self.fatal_error.send_replace(Some(MembershipError::Stopped { detail }));
        }
        if state.nodes.get(&self.replica).is_some_and(|local_node| local_node.state == NodeState::Removed) {
            self.fatal_error.send_replace(Some(MembershipError::Removed { replica: self.replica }));
        }
        self.view.send_if_modified(|view| {
            let Some(next) = updated_view(view, &state, &metrics, &book) else { return false };
            if next.keys != view.keys {
                self.check_cluster_keys(view, &next);
            }
            *view = Arc::new(next);
            true
        });
    }

    /// Logs a warning for each peer that has just reported a cluster key that differs from this node's key.
    /// Stops this node if it is still joining and its key differs from the majority's key.
    fn check_cluster_keys(&self, before: &Membership, view: &Membership) {
        let mismatches = view.nodes_with_different_key(self.replica);
        for (node, theirs) in
            mismatches.filter(|(node, theirs)| before.keys.get(&node.replica) != Some(theirs))
        {
            sojourn_base::warn!(
                node = node.name, region = node.region, %theirs, ours = ?view.keys.get(&self.replica),
                "WRONG_CLUSTER_KEY: another node uses a different cluster key; compare keys.cluster_key_file \
                 on both nodes (on this node: {})", self.key_file
            );
        }
        if let Some(error) = view.joining_key_error(self.replica, &self.key_file) {
            self.fatal_error.send_replace(Some(error));
        }
    }
}

/// Builds the `Membership` value that the node starts with, before Raft is running. The nodes come from
/// `state`, and their latest addresses and key fingerprints come from `book`.
pub(super) fn initial_view(state: &ClusterState, book: &AddressBook) -> Membership {
    let mut membership = Membership::from(state);
    book.apply_addresses(&mut membership.nodes);
    membership.keys = book.key_fingerprints(&membership.nodes);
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
fn updated_view(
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
    book.apply_addresses(&mut nodes);
    let keys = book.key_fingerprints(&nodes);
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
pub(super) fn raft_members(metrics: &RaftMetrics) -> BTreeMap<ReplicaId, bool> {
    let membership = metrics.membership_config.membership();
    let voters: Vec<u64> = membership.voter_ids().collect();
    let member = |(id, _): (&u64, _)| (to_replica_id(*id), voters.contains(id));
    membership.nodes().map(member).collect()
}

/// Returns whether `replica` has acknowledged every entry in the Raft leader's log. `metrics` must come from
/// the leader.
pub(super) fn is_caught_up(metrics: &RaftMetrics, replica: ReplicaId) -> bool {
    if metrics.id == raft_id(replica) {
        return true;
    }
    let matched = metrics.replication.as_ref().and_then(|progress| *progress.get(&raft_id(replica))?);
    matched.is_some_and(|matched| Some(matched.index) >= metrics.last_log_index)
}
