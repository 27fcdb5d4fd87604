//! Formats the events of a run as lines of text.

use super::request::{describe_request, describe_request_briefly};
use super::response::{describe_result, describe_session_state};
use super::{ClusterNames, describe_admission_event, format_count, substitute_node_names};
use crate::internal::plan::{FaultClass, NodeId, Plan};
use crate::internal::record::{
    DiskLoss, FeedEvent, NodeState, RecordedSimulationPhase, RunEvent, SessionIdVersion,
};

/// Formats an event as one line that starts with its simulated time in seconds.
#[must_use]
pub fn format_event_line(at_us: u64, event: &RunEvent, plan: &Plan, names: &ClusterNames) -> String {
    let text = describe_event(event, plan, names);
    let text = match event {
        RunEvent::PhaseStarted(_) => format!("== {text} =="),
        RunEvent::RequestCompleted { .. } | RunEvent::RedisRequestCompleted { .. } => format!("  {text}"),
        _ => text,
    };
    format!("{:>12.6}  {text}", at_us as f64 / 1e6)
}

/// Describes a simulation event in one line of text, without its time.
pub(crate) fn describe_event(run_event: &RunEvent, plan: &Plan, names: &ClusterNames) -> String {
    let node = |id: &NodeId| names.node_name(*id);
    match run_event {
        RunEvent::PhaseStarted(phase) => phase_name(*phase).to_owned(),
        RunEvent::RequestSent { operation_index, is_retry, presented_id } => {
            let call = describe_request(*operation_index, *is_retry, plan.operations.get(*operation_index));
            if *presented_id == SessionIdVersion::Original {
                call
            } else {
                format!("{call}, presenting {presented_id}")
            }
        }
        RunEvent::RequestCompleted { operation_index, is_retry, result } => {
            let call =
                describe_request_briefly(*operation_index, *is_retry, plan.operations.get(*operation_index));
            format!("{call}: {}", describe_result(result, names))
        }
        RunEvent::RedisRequestSent(request) => format!(
            "Redis request {} to {} on connection {}: {:?} on {:?}",
            request.id,
            node(&request.node),
            request.connection_id,
            request.command,
            request.key
        ),
        RunEvent::RedisRequestCompleted { id, reply } => format!("Redis request {id}: {reply:?}"),
        RunEvent::NodeStateChanged { node: id, state } => {
            format!("{} {}", node(id), describe_node_state(*state))
        }
        RunEvent::Admission(event) => substitute_node_names(&describe_admission_event(event), names),
        RunEvent::ShutdownRequested { node: id } => format!("{} is asked to shut down", node(id)),
        RunEvent::TimeSkipped { by_ms } => format!("all clocks skip {}", super::format_duration_ms(*by_ms)),
        RunEvent::NodeAdded { node: id, region_index } => {
            format!("{} is added to {}", node(id), names.region_name(*region_index))
        }
        RunEvent::NodeFailedToServe { node: id, failure, .. } => format!("{} {failure}", node(id)),
        RunEvent::DiskDataLost { node: id, loss } => {
            format!("{} lost {}", node(id), describe_disk_loss(*loss))
        }
        RunEvent::HandoverCompleted { node: id } => {
            format!("{} reports that it has handed over all of its data", node(id))
        }
        RunEvent::FaultStarted { fault_index, class } => {
            format!(
                "fault {fault_index} begins: {}",
                describe_fault_by_index(*fault_index, *class, plan, names)
            )
        }
        RunEvent::FaultTookEffect { fault_index, class } => {
            format!("fault {fault_index} ({}) has had an effect", class.name())
        }
        RunEvent::FaultEnded { fault_index, class } => format!("fault {fault_index} ({}) ends", class.name()),
        RunEvent::SessionProbed { node: id, session, observed_session_state, state_hash } => {
            format!(
                "{} stores {session} as: {} (state {state_hash:016x})",
                node(id),
                describe_session_state(observed_session_state)
            )
        }
        RunEvent::EndingReported { node: id, session, reason, .. } => {
            format!(
                "{} reports that {session} has ended: {reason}",
                id.as_ref().map_or("a node".into(), node)
            )
        }
        RunEvent::TokenIssued { operation_index, login } => {
            format!("request {operation_index} received a token for {}", login.privileges)
        }
        RunEvent::TokenIntrospected { node: id, issued_by, is_active, .. } => {
            let verdict = if *is_active { "active" } else { "inactive" };
            format!("{} reports the token from request {issued_by} as {verdict}", node(id))
        }
        RunEvent::RevocationConfirmedInRegion { node: id, session, region, replicas } => {
            let counted = format_count(replicas.len() as u64, "replica");
            format!(
                "{} reports that the revocation of {session} is applied in {region} ({counted})",
                node(id)
            )
        }
        RunEvent::ReplicationProgressReported { node: id, session, regions } => {
            let details = regions
                .iter()
                .map(|known| format!("{} {:.3} s", known.region, known.caught_up_to_us as f64 / 1e6));
            format!(
                "{} reports that its copy of {session} is current as of: {}",
                node(id),
                details.collect::<Vec<_>>().join(", ")
            )
        }
        RunEvent::FeedEventReceived { region, partition, event } => {
            let region = plan.shape.regions.get(*region).map_or("", |region| region.name.as_str());
            let details = match event {
                &FeedEvent::ERASED_WRITE => "a write of an erased user".to_owned(),
                FeedEvent::AttributeWritten { operation_index, .. } => {
                    format!("the write of request {operation_index}")
                }
                FeedEvent::Revoked { session } => format!("the revocation of {session}"),
                FeedEvent::WritesMissed => "missed events".to_owned(),
            };
            format!("the change feed in {region} reports {details} (partition {partition})")
        }
        RunEvent::NodeStateSampled { node: id, sample } => format!(
            "{} sampled: {} records, {} bytes buffered, {} bytes deferred, clock {:+} ms, membership epoch \
             {}",
            node(id),
            sample.record_count,
            sample.largest_peer_buffer_bytes,
            sample.deferred_write_bytes,
            sample.clock_offset_ms,
            sample.membership_epoch_and_hash.0
        ),
        RunEvent::WriteTimestamped {
            node: id,
            replica_id,
            incarnation,
            partition,
            sequence_number,
            hlc_timestamp,
        } => format!(
            "{} (replica {replica_id}, incarnation {incarnation}) wrote entry {sequence_number} of partition {partition} \
             with timestamp {hlc_timestamp}",
            node(id)
        ),
        RunEvent::InvalidEntryRejected { node: id } => format!("{} rejected an invalid log entry", node(id)),
        RunEvent::InvalidEntryPropagated { node: id } => {
            format!("an invalid log entry spread to {}", node(id))
        }
        RunEvent::IllegitimateNodeAccepted { node: id } => {
            format!("{} should have been fenced, but was admitted or served a request", node(id))
        }
        RunEvent::AdministratorGotResponse { rpc } => format!("an operator has sent {rpc}"),
        RunEvent::EndedEarlyWithDeferredWrites => {
            "writes with future timestamps are deferred, so the run ends early".to_owned()
        }
        RunEvent::ViolationDetected { invariant, detail } => {
            format!("{invariant}: {}", substitute_node_names(detail, names))
        }
    }
}

fn describe_fault_by_index(fault: usize, class: FaultClass, plan: &Plan, names: &ClusterNames) -> String {
    let planned = plan.faults.get(fault);
    planned.map_or_else(|| class.name().to_owned(), |planned| super::describe_fault(&planned.fault, names))
}

/// Returns the display name of a phase of a simulation run, such as `chaos` or `heal`.
pub(crate) fn phase_name(phase: RecordedSimulationPhase) -> &'static str {
    match phase {
        RecordedSimulationPhase::Chaos => "chaos",
        RecordedSimulationPhase::Heal => "heal",
        RecordedSimulationPhase::LivenessCheck => "liveness",
        RecordedSimulationPhase::ReplicaComparison => "comparison",
    }
}

fn describe_node_state(state: NodeState) -> &'static str {
    match state {
        NodeState::Up => "is up",
        NodeState::Unready => "is not ready",
        NodeState::Down => "is down",
        NodeState::Paused => "is paused",
        NodeState::Exited => "was rejected by the cluster or shut itself down",
        NodeState::Removed => "was removed",
    }
}

fn describe_disk_loss(loss: DiskLoss) -> &'static str {
    match loss {
        DiskLoss::UnsyncedWrites => "its unsynced writes",
        DiskLoss::OneRecord => "at most one record to disk corruption",
        DiskLoss::WholeDisk => "its disk",
        DiskLoss::WritesSinceBackup { .. } => "all writes since its disk was copied",
    }
}
