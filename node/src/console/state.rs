//! The JSON representation of the cluster that the console page receives.

use serde::Serialize;
use sojourn_membership::{Membership, Node, NodeState};
use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::{GetStatusResponse, PeerStatus};

use crate::upgrade_state::UpgradeState;

/// A snapshot of the cluster for the console: the version of its partition layout, and every node's status.
#[derive(Debug, Serialize)]
pub(super) struct ClusterState {
    /// When the snapshot was taken, in milliseconds since the Unix epoch.
    #[serde(rename = "at_ms")]
    captured_at_ms: u64,
    pub cluster_id: String,
    /// The name of the node that serves the console.
    #[serde(rename = "here")]
    local_node_name: String,
    layout_version: u64,
    /// The version of the partition layout that the cluster is rebalancing to, or 0 if no rebalancing is in
    /// progress.
    next_layout_version: u64,
    partition_count: u32,
    replicas_per_region: u32,
    /// The names of the nodes that must finish copying their new partitions before the rebalancing completes.
    #[serde(rename = "unsynced")]
    nodes_still_copying_partitions: Vec<String>,
    upgrade: UpgradeState,
    upgrade_description: &'static str,
    pub nodes: Vec<NodeView>,
}

#[derive(Debug, Serialize)]
pub(super) struct NodeView {
    name: String,
    region: String,
    address: String,
    weight: u32,
    state: &'static str,
    voter: bool,
    #[serde(rename = "leader")]
    is_raft_leader: bool,
    /// The reason why the node's status could not be fetched, if the request failed.
    error: Option<String>,
    pub status: Option<NodeStatusView>,
}

#[derive(Debug, Serialize)]
pub(super) struct NodeStatusView {
    ready: bool,
    not_ready_reasons: Vec<String>,
    warnings: Vec<String>,
    version: String,
    commit: String,
    uptime_ms: u64,
    /// The number of sessions that are currently valid, or `None` if the node cannot count them at the
    /// moment.
    live_sessions: Option<u64>,
    live_sessions_estimated: bool,
    /// The size of the records in memory, in bytes.
    resident_bytes: u64,
    cache_bytes_max: u64,
    disk_bytes: u64,
    cpu_us_total: u64,
    cores: u32,
    /// The total number of requests that used a session ID after a rotation had invalidated it.
    #[serde(rename = "replays_total")]
    rotated_session_id_reuses_total: u64,
    wan_sent_bytes_total: u64,
    clock_offset_ms: i64,
    certificate_expires_at_ms: u64,
    /// The node's rebalancing progress, as `(partitions to copy from other nodes, partitions copied so far)`.
    #[serde(rename = "sync")]
    total_and_copied_partition_counts: Option<(u32, u32)>,
    /// The number of partitions that have moved to other nodes, but that this node still stores.
    #[serde(rename = "handed_over_partitions")]
    moved_partitions_still_stored: u32,
    /// The number of sessions that have expired or were revoked, by cause.
    #[serde(rename = "ends")]
    ended_session_counts: EndedSessionCountsView,
    /// The node's replication lag for logouts, with one entry per region.
    #[serde(rename = "revocations_ages")]
    logout_replication_lags: Vec<RevocationLagView>,
    /// The upper bounds of the histogram buckets in `request_latencies`, in microseconds.
    #[serde(rename = "duration_bounds_us")]
    latency_bucket_bounds_us: Vec<u64>,
    /// The request latency histograms, by method and outcome.
    #[serde(rename = "calls")]
    request_latencies: Vec<RequestLatencyView>,
    peers: Vec<PeerView>,
}

#[derive(Debug, Default, Serialize)]
struct EndedSessionCountsView {
    /// The number of sessions that exceeded their idle timeout.
    #[serde(rename = "idle")]
    idle_timeouts: u64,
    /// The number of sessions that reached their absolute timeout.
    #[serde(rename = "absolute")]
    absolute_timeouts: u64,
    revoked: u64,
}

#[derive(Debug, Serialize)]
struct RevocationLagView {
    region: String,
    /// How far the node may be behind on the logouts that happened in `region`, in milliseconds. `None` if
    /// unknown.
    #[serde(rename = "age_ms")]
    lag_ms: Option<u64>,
}

#[derive(Debug, Serialize)]
struct RequestLatencyView {
    method: String,
    succeeded: bool,
    /// The number of requests in each latency bucket. The counts are not cumulative.
    #[serde(rename = "counts")]
    bucket_counts: Vec<u64>,
    /// The sum of all request latencies, in microseconds.
    sum_us: u64,
}

#[derive(Debug, Serialize)]
struct PeerView {
    name: String,
    region: String,
    connected: bool,
    lag_ms: u64,
    round_trip_us: u64,
}

impl ClusterState {
    pub(super) fn new(
        membership: &Membership,
        local_id: ReplicaId,
        captured_at_ms: u64,
        statuses: Vec<(&Node, Result<GetStatusResponse, String>)>,
    ) -> Self {
        let node_name = |replica: &ReplicaId| Some(membership.nodes.get(replica)?.name.clone());
        let next = membership.layout.next.as_ref();
        let upgrade = UpgradeState::of(statuses.iter().map(|(_, status)| status.as_ref().ok()));
        Self {
            upgrade,
            upgrade_description: upgrade.description(),
            captured_at_ms,
            cluster_id: membership.cluster_id.clone(),
            local_node_name: node_name(&local_id).unwrap_or_default(),
            layout_version: membership.layout.version,
            next_layout_version: next.map_or(0, |next| next.version),
            partition_count: membership.layout.partition_count,
            replicas_per_region: membership.layout.replicas_per_region,
            nodes_still_copying_partitions: next
                .iter()
                .flat_map(|next| next.unsynced.iter().filter_map(node_name))
                .collect(),
            nodes: statuses
                .into_iter()
                .map(|(node, status)| build_node_view(membership, node, status))
                .collect(),
        }
    }
}

fn build_node_view(
    membership: &Membership,
    node: &Node,
    status_result: Result<GetStatusResponse, String>,
) -> NodeView {
    let (status, error) = match status_result {
        Ok(status) => (Some(status.into()), None),
        Err(error) => (None, Some(error)),
    };
    NodeView {
        name: node.name.clone(),
        region: node.region.clone(),
        address: node.address.clone(),
        weight: node.weight,
        state: match node.state {
            NodeState::Joining => "joining",
            NodeState::Active => "active",
            NodeState::Draining => "draining",
            NodeState::Removed => "removed",
        },
        voter: membership.voters.contains(&node.replica),
        is_raft_leader: membership.leader == Some(node.replica),
        error,
        status,
    }
}

impl From<GetStatusResponse> for NodeStatusView {
    fn from(status: GetStatusResponse) -> Self {
        let ends = status.ends.unwrap_or_default();
        let to_lag_view = |message: sojourn_proto::cluster::v1::RevocationsAge| RevocationLagView {
            region: message.region,
            lag_ms: message.age_ms,
        };
        let to_latency_view = |message: sojourn_proto::cluster::v1::CallDurations| RequestLatencyView {
            method: message.method,
            succeeded: message.succeeded,
            bucket_counts: message.counts,
            sum_us: message.sum_us,
        };
        let peer = |peer: PeerStatus| PeerView {
            name: peer.name,
            region: peer.region,
            connected: peer.connected,
            lag_ms: peer.lag_ms,
            round_trip_us: peer.round_trip_us,
        };
        Self {
            live_sessions_estimated: status.is_session_count_estimated(),
            ready: status.ready,
            not_ready_reasons: status.not_ready_reasons,
            warnings: status.warnings,
            version: status.version,
            commit: status.commit,
            uptime_ms: status.uptime_ms.unwrap_or_default(),
            live_sessions: status.live_sessions,
            resident_bytes: status.resident_bytes,
            cache_bytes_max: status.cache_bytes_max,
            disk_bytes: status.disk_bytes,
            cpu_us_total: status.cpu_us_total,
            cores: status.cores,
            rotated_session_id_reuses_total: status.replays_total,
            wan_sent_bytes_total: status.wan_sent_bytes_total,
            clock_offset_ms: status.clock_offset_ms,
            certificate_expires_at_ms: status.certificate_expires_at_ms,
            total_and_copied_partition_counts: status
                .sync
                .map(|sync| (sync.partitions, sync.synced_partitions)),
            moved_partitions_still_stored: status.handover.map_or(0, |handover| handover.partitions),
            ended_session_counts: EndedSessionCountsView {
                idle_timeouts: ends.idle,
                absolute_timeouts: ends.absolute,
                revoked: ends.revoked,
            },
            logout_replication_lags: status.revocations_ages.into_iter().map(to_lag_view).collect(),
            latency_bucket_bounds_us: status.duration_bounds_us,
            request_latencies: status.calls.into_iter().map(to_latency_view).collect(),
            peers: status.peers.into_iter().map(peer).collect(),
        }
    }
}
