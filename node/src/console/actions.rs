//! The HTTP handlers for operator actions in the console. All parameters are sent in POST bodies, so that
//! session IDs never appear in URLs or logs.

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use serde::{Deserialize, Serialize};
use sojourn_proto::cluster::v1 as cluster;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::feed::v1 as feed;
use sojourn_proto::feed::v1::explain_service_client::ExplainServiceClient;
use sojourn_service::access::Role;
use tonic::service::Routes;

use super::SharedConsole;
use super::error::{ConsoleError, to_console_error};
use super::operator::OperatorRequest;

#[derive(Deserialize)]
pub(super) struct ExplainSessionParams {
    namespace: String,
    session_id: String,
}

/// A session's write history and replica states, as JSON for the console.
#[derive(Serialize)]
pub(super) struct SessionHistoryView {
    partition: u32,
    /// Whether the session is still valid, as display text.
    #[serde(rename = "liveness")]
    validity_status: String,
    created_at_ms: u64,
    expires_at_ms: u64,
    absolute_deadline_ms: u64,
    writes: Vec<SessionWriteView>,
    replicas: Vec<SessionReplicaView>,
}

#[derive(Serialize)]
struct SessionWriteView {
    /// When the write was made, in milliseconds since the Unix epoch, or 0 if that is not recorded.
    at_ms: u64,
    #[serde(rename = "kind")]
    write_kind: String,
    /// The name of the attribute, counter or set that was written, or the reason for a revocation.
    #[serde(rename = "name")]
    field_name_or_revocation_reason: String,
    /// The name of the node that accepted the write.
    #[serde(rename = "node")]
    accepting_node_name: String,
    region: String,
    /// Whether the write is still in effect or lost to another write, and why, as display text.
    #[serde(rename = "verdict")]
    conflict_resolution: String,
    /// The size of the written value in bytes or, for a set, the number of members.
    #[serde(rename = "size")]
    value_bytes_or_member_count: u64,
    /// The amount that was added, if the write changed a counter.
    #[serde(rename = "amount")]
    counter_increment: Option<i64>,
}

#[derive(Serialize)]
struct SessionReplicaView {
    name: String,
    region: String,
    /// How this replica's copy of the session compares with the merged state of all replicas, as display
    /// text.
    #[serde(rename = "comparison")]
    comparison_with_merged_state: String,
}

/// The JSON body of a request to drain, return to service, remove or reweight one node, or to preview that
/// change.
#[derive(Deserialize)]
pub(super) struct NodeChangeParams {
    node: String,
    action: NodeChangeAction,
    #[serde(default)]
    weight: u32,
    /// Whether to remove the node even if some partitions would be left without a reachable replica.
    #[serde(default)]
    #[serde(rename = "accept_loss")]
    accept_data_loss: bool,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum NodeChangeAction {
    Drain,
    /// Cancels a drain, and returns the node to service.
    #[serde(rename = "return")]
    ReturnToService,
    Remove,
    Reweight,
}

/// The predicted effects of draining, removing or otherwise changing a node, as JSON for the console.
#[derive(Serialize)]
pub(super) struct NodeChangePlanView {
    moved_partitions: usize,
    /// The number of partitions that would be left without a reachable replica.
    lost_partitions: usize,
    /// The number of writes that the affected node has accepted, but not yet replicated to the node that
    /// computed this preview. It omits writes that the latter does not know about.
    #[serde(rename = "missing_entries")]
    unreplicated_write_count: u64,
    regions: Vec<ReplicaCountChangeView>,
}

#[derive(Serialize)]
struct ReplicaCountChangeView {
    region: String,
    /// The current number of replicas of the region's least replicated partition.
    #[serde(rename = "replicas")]
    replicas_before: u32,
    /// The number of replicas that the region's least replicated partition would have after the planned node
    /// change, such as a drain.
    replicas_after: u32,
}

#[derive(Deserialize, Serialize)]
pub(super) struct LogFilterBody {
    log_filter: String,
}

impl OperatorRequest<'_> {
    fn cluster_client(&self, method: &str) -> Result<ClusterServiceClient<Routes>, ConsoleError> {
        self.grpc_services(method, Role::Operate, "").map(ClusterServiceClient::new)
    }
}

pub(super) async fn explain_session(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    Json(ExplainSessionParams { namespace, session_id }): Json<ExplainSessionParams>,
) -> Result<Json<SessionHistoryView>, ConsoleError> {
    let operator = OperatorRequest::new(&console, &headers)?;
    let request =
        feed::ExplainRequest { namespace: namespace.clone(), session_id: session_id.trim().to_owned() };
    let mut client =
        ExplainServiceClient::new(operator.grpc_services("ExplainSession", Role::Watch, &namespace)?);
    let explain = client.explain(operator.grpc_request(request));
    Ok(Json(operator.audit_lookup("ExplainSession", &namespace, explain).await?.into()))
}

pub(super) async fn plan_node_change(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    Json(change): Json<NodeChangeParams>,
) -> Result<Json<NodeChangePlanView>, ConsoleError> {
    let operator = OperatorRequest::new(&console, &headers)?;
    let plan = operator
        .cluster_client("PlanNodeChange")?
        .plan_node_change(operator.grpc_request(change.into()))
        .await
        .map_err(to_console_error)?
        .into_inner();
    let region = |it: cluster::RegionReplicas| ReplicaCountChangeView {
        region: it.region,
        replicas_before: it.replicas,
        replicas_after: it.replicas_after,
    };
    Ok(Json(NodeChangePlanView {
        moved_partitions: plan.moves.len(),
        lost_partitions: plan.lost_partitions.len(),
        unreplicated_write_count: plan.missing_entries,
        regions: plan.regions.into_iter().map(region).collect(),
    }))
}

pub(super) async fn apply_node_change(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    Json(change): Json<NodeChangeParams>,
) -> Result<StatusCode, ConsoleError> {
    let operator = OperatorRequest::new(&console, &headers)?;
    let mut client = operator.cluster_client("ChangeNodes")?;
    tracing::info!(
        node = change.node,
        action = change.action.as_str(),
        "an operator requested a node change in the console"
    );
    client.change_nodes(operator.grpc_request(change.into())).await.map_err(to_console_error)?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn set_log_filter(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
    Json(LogFilterBody { log_filter }): Json<LogFilterBody>,
) -> Result<Json<LogFilterBody>, ConsoleError> {
    let operator = OperatorRequest::new(&console, &headers)?;
    let request = operator.grpc_request(cluster::SetLogFilterRequest { log_filter });
    let response = operator
        .cluster_client("SetLogFilter")?
        .set_log_filter(request)
        .await
        .map_err(to_console_error)?
        .into_inner();
    Ok(Json(LogFilterBody { log_filter: response.log_filter }))
}

impl NodeChangeAction {
    fn as_str(self) -> &'static str {
        match self {
            Self::Drain => "drain",
            Self::ReturnToService => "return",
            Self::Remove => "remove",
            Self::Reweight => "reweight",
        }
    }
}

impl From<NodeChangeParams> for cluster::NodeChange {
    fn from(change: NodeChangeParams) -> Self {
        let action = match change.action {
            NodeChangeAction::Drain => cluster::NodeAction::Drain,
            NodeChangeAction::ReturnToService => cluster::NodeAction::Return,
            NodeChangeAction::Remove => cluster::NodeAction::Remove,
            NodeChangeAction::Reweight => cluster::NodeAction::Reweight,
        };
        Self {
            node: change.node,
            action: action.into(),
            weight: change.weight,
            accept_loss: change.accept_data_loss,
            ..Self::default()
        }
    }
}

impl From<feed::ExplainResponse> for SessionHistoryView {
    fn from(explained: feed::ExplainResponse) -> Self {
        let write = |it: &feed::KnownWrite| SessionWriteView {
            at_ms: it.at_ms,
            write_kind: humanize_enum_name(it.kind().as_str_name(), "WRITE_KIND_"),
            field_name_or_revocation_reason: it.name.clone(),
            accepting_node_name: it.replica_name.clone(),
            region: it.region.clone(),
            conflict_resolution: humanize_enum_name(it.verdict().as_str_name(), "VERDICT_"),
            value_bytes_or_member_count: it.size,
            counter_increment: it.amount,
        };
        let replica = |it: &feed::ReplicaState| SessionReplicaView {
            name: it.name.clone(),
            region: it.region.clone(),
            comparison_with_merged_state: humanize_enum_name(it.comparison().as_str_name(), "COMPARISON_"),
        };
        Self {
            partition: explained.partition,
            validity_status: humanize_enum_name(explained.liveness().as_str_name(), "LIVENESS_"),
            created_at_ms: explained.created_at_ms,
            expires_at_ms: explained.expires_at_ms,
            absolute_deadline_ms: explained.absolute_deadline_ms,
            writes: explained.writes.iter().map(write).collect(),
            replicas: explained.replicas.iter().map(replica).collect(),
        }
    }
}

/// Converts a protobuf enum name to display text. For example, `VERDICT_LOST_TO_END` becomes `lost to end`.
pub(super) fn humanize_enum_name(name: &str, prefix: &str) -> String {
    name.trim_start_matches(prefix).to_lowercase().replace('_', " ")
}
