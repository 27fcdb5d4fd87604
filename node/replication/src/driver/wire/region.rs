//! Converts between the messages about in-sync sets and protobuf frames.

use sojourn_proto::replication::v1 as pb;

use super::ids::{FrameError, decode_id, decode_nodes};
use crate::core::RegionMessage;
use crate::in_sync::{Backlogs, InSyncSet, Message, MissedWrites, NodeFault, Nodes, Report};

pub(super) fn encode_report(report: Report) -> pb::InSyncReport {
    let Backlogs { missed, caught_up } = report.backlogs;
    pb::InSyncReport {
        number: report.set.number,
        members: encode_nodes(report.set.members),
        is_forced: report.set.is_forced,
        faults: report.faults.into_iter().map(|(id, fault)| (id.0.into(), fault.into())).collect(),
        backlogs: encode_backlogs(&missed),
        caught_up: caught_up.into_iter().map(|(id, number)| (id.0.into(), number)).collect(),
        has_deferred_entries: report.has_deferred_entries,
        is_stopping: report.is_stopping,
    }
}

pub(super) fn decode_report(report: pb::InSyncReport) -> Result<RegionMessage, FrameError> {
    // A fault that only a later release knows still counts as a complaint.
    let decode_fault = |(id, fault)| Ok((decode_id(id)?, NodeFault::try_from(fault).unwrap_or_default()));
    let decode_catch_up = |(id, number)| Ok((decode_id(id)?, number));
    Ok(RegionMessage::InSync(Message::Report(Report {
        set: InSyncSet {
            number: report.number,
            members: decode_nodes(report.members)?,
            is_forced: report.is_forced,
        },
        faults: report.faults.into_iter().map(decode_fault).collect::<Result<_, _>>()?,
        backlogs: Backlogs {
            missed: decode_backlogs(report.backlogs)?,
            caught_up: report.caught_up.into_iter().map(decode_catch_up).collect::<Result<_, _>>()?,
        },
        has_deferred_entries: report.has_deferred_entries,
        is_stopping: report.is_stopping,
    })))
}

pub(in crate::driver) fn encode_backlogs(missed: &MissedWrites) -> Vec<pb::Backlog> {
    missed
        .iter()
        .map(|(&(behind, ahead), &set_number)| pb::Backlog {
            behind: behind.0.into(),
            ahead: ahead.0.into(),
            set_number,
        })
        .collect()
}

pub(in crate::driver) fn decode_backlogs(backlogs: Vec<pb::Backlog>) -> Result<MissedWrites, FrameError> {
    backlogs
        .into_iter()
        .map(|it| Ok(((decode_id(it.behind)?, decode_id(it.ahead)?), it.set_number)))
        .collect()
}

pub(super) fn decode_evictions(evictions: pb::Evictions) -> Result<RegionMessage, FrameError> {
    decode_nodes(evictions.replica_ids).map(RegionMessage::Evictions)
}

pub(super) fn encode_nodes(nodes: Nodes) -> Vec<u32> {
    nodes.into_iter().map(|id| id.0.into()).collect()
}
