//! Formats the events of a run as lines of text.

use super::answer::{answer, shown};
use super::call::{call, short};
use super::{Names, count, with_names};
use crate::plan::{FaultClass, NodeId, Plan};
use crate::record::{FeedEvent, Happening, IdName, LostDisk, NodeState, Phase};

/// Formats an event as one line that starts with its simulated time in seconds.
#[must_use]
pub fn happening(at_us: u64, happening: &Happening, plan: &Plan, names: &Names) -> String {
    let said = happened(happening, plan, names);
    let said = match happening {
        Happening::Phase(_) => format!("== {said} =="),
        Happening::Answered { .. } | Happening::RedisAnswered { .. } => format!("  {said}"),
        _ => said,
    };
    format!("{:>12.6}  {said}", at_us as f64 / 1e6)
}

/// Describes an event, without its time.
pub(crate) fn happened(happening: &Happening, plan: &Plan, names: &Names) -> String {
    let node = |id: &NodeId| names.node(*id);
    match happening {
        Happening::Phase(phase) => phase_name(*phase).to_owned(),
        Happening::Invoked { operation, again, shows } => {
            let call = call(*operation, *again, plan.operations.get(*operation));
            if *shows == IdName::First { call } else { format!("{call}, presenting {shows}") }
        }
        Happening::Answered { operation, again, answer: said } => {
            let call = short(*operation, *again, plan.operations.get(*operation));
            format!("{call}: {}", answer(said, names))
        }
        Happening::RedisSent(request) => format!(
            "Redis request {} to {} on connection {}: {:?} on {:?}",
            request.id,
            node(&request.node),
            request.connection,
            request.command,
            request.key
        ),
        Happening::RedisAnswered { id, reply } => format!("Redis request {id}: {reply:?}"),
        Happening::Node { node: id, state } => format!("{} {}", node(id), state_name(*state)),
        Happening::DiskLost { node: id, lost } => format!("{} lost {}", node(id), lost_name(*lost)),
        Happening::HandedOver { node: id } => {
            format!("{} reports that it has handed over all of its data", node(id))
        }
        Happening::FaultBegan { fault, class } => {
            format!("fault {fault} begins: {}", of_plan(*fault, *class, plan, names))
        }
        Happening::FaultObserved { fault, class } => {
            format!("fault {fault} ({}) has had an effect", class.name())
        }
        Happening::FaultEnded { fault, class } => format!("fault {fault} ({}) ends", class.name()),
        Happening::Probed { node: id, session, shown: seen, state_hash } => {
            format!("{} stores {session} as: {} (state {state_hash:016x})", node(id), shown(seen))
        }
        Happening::Applied { node: id, session, region, replicas } => {
            let counted = count(replicas.len() as u64, "replica");
            format!(
                "{} reports that the revocation of {session} is applied in {region} ({counted})",
                node(id)
            )
        }
        Happening::Fresh { node: id, session, regions } => {
            let told =
                regions.iter().map(|known| format!("{} {:.3} s", known.region, known.as_of_us as f64 / 1e6));
            format!(
                "{} reports that its copy of {session} is current as of: {}",
                node(id),
                told.collect::<Vec<_>>().join(", ")
            )
        }
        Happening::Fed { region, partition, event } => {
            let region = plan.shape.regions.get(*region).map_or("", |region| region.name.as_str());
            let told = match event {
                FeedEvent::Wrote { operation, .. } => format!("the write of request {operation}"),
                FeedEvent::Revoked { session } => format!("the revocation of {session}"),
                FeedEvent::Missed => "missed events".to_owned(),
            };
            format!("the change feed in {region} reports {told} (partition {partition})")
        }
        Happening::Sampled { node: id, sample } => format!(
            "{} sampled: {} records, {} bytes buffered, {} bytes deferred, clock {:+} ms, membership epoch \
             {}",
            node(id),
            sample.records,
            sample.buffered_bytes,
            sample.held_bytes,
            sample.clock_offset_ms,
            sample.membership.0
        ),
        Happening::Stamped { node: id, replica, incarnation, partition, seq, hlc } => format!(
            "{} (replica {replica}, incarnation {incarnation}) wrote entry {seq} of partition {partition} \
             with timestamp {hlc}",
            node(id)
        ),
        Happening::PoisonRefused { node: id } => format!("{} rejected an invalid log entry", node(id)),
        Happening::PoisonSpread { node: id } => format!("an invalid log entry spread to {}", node(id)),
        Happening::FencingFailed { node: id } => {
            format!("{} should have been fenced, but was admitted or served a request", node(id))
        }
        Happening::HeldBack => "writes with future timestamps are deferred, so the run ends early".to_owned(),
        Happening::Impossible { invariant, detail } => format!("{invariant}: {}", with_names(detail, names)),
    }
}

fn of_plan(fault: usize, class: FaultClass, plan: &Plan, names: &Names) -> String {
    let planned = plan.faults.get(fault);
    planned.map_or_else(|| class.name().to_owned(), |planned| super::fault(&planned.fault, names))
}

/// Returns the display name of a phase.
pub(crate) fn phase_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Chaos => "chaos",
        Phase::Heal => "heal",
        Phase::Liveness => "liveness",
        Phase::Comparison => "comparison",
    }
}

fn state_name(state: NodeState) -> &'static str {
    match state {
        NodeState::Up => "is up",
        NodeState::Unready => "is not ready",
        NodeState::Down => "is down",
        NodeState::Paused => "is paused",
        NodeState::Refused => "was rejected by the cluster or shut itself down",
        NodeState::Removed => "was removed",
    }
}

fn lost_name(lost: LostDisk) -> &'static str {
    match lost {
        LostDisk::Unsynced => "its unsynced writes",
        LostDisk::Record => "at most one record to disk corruption",
        LostDisk::All => "its disk",
        LostDisk::SinceBackup { .. } => "all writes since its disk was copied",
    }
}
