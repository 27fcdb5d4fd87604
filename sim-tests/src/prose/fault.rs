//! Formats faults as sentences.

use super::{ClusterNames, format_duration_ms};
use crate::internal::plan::{Fault, NetworkPartitionMode};

/// Describes a fault in one sentence, without its start time or duration.
#[must_use]
pub fn describe_fault(fault: &Fault, names: &ClusterNames) -> String {
    let node = |id| names.node_name(id);
    match fault {
        Fault::RegionCut { region, cut } => {
            format!(
                "{} is partitioned from all other regions ({})",
                names.region_name(*region),
                describe_network_partition_mode(*cut)
            )
        }
        Fault::Partition { left, cut } => {
            format!(
                "a network partition separates {} from the other nodes ({})",
                names.join_node_names(left),
                describe_network_partition_mode(*cut)
            )
        }
        Fault::OneWay { from, to } => format!("messages from {} to {} are dropped", node(*from), node(*to)),
        Fault::Bridge { node: bridge, left } => {
            format!(
                "a network partition separates {} from the other nodes, but {} reaches both sides",
                names.join_node_names(left),
                node(*bridge)
            )
        }
        Fault::Clog { from, to } => {
            format!("messages from {} to {} are delayed until the fault ends", node(*from), node(*to))
        }
        Fault::Loss { permille } => {
            format!("{} of messages are dropped", format_permille_as_percent(*permille))
        }
        Fault::Duplicate { permille } => {
            format!("{} of messages are duplicated", format_permille_as_percent(*permille))
        }
        Fault::Reorder { permille } => {
            format!("{} of messages are reordered", format_permille_as_percent(*permille))
        }
        Fault::Delay { extra_ms } => {
            format!(
                "latency between regions increases by {} in each direction",
                format_duration_ms(*extra_ms)
            )
        }
        Fault::SlowLink { node: slow, by_ms } => format!(
            "the peer traffic of {} is delayed by {} in each direction",
            node(*slow),
            format_duration_ms(*by_ms)
        ),
        Fault::BlockedPort { node: blocked } => {
            format!("the inbound peer port of {} is blocked", node(*blocked))
        }
        Fault::Reset { a, b } => format!("the connections between {} and {} are reset", node(*a), node(*b)),
        Fault::PowerLoss { node: lost, torn: false } => format!("{} loses power", node(*lost)),
        Fault::PowerLoss { node: lost, torn: true } => {
            format!("{} loses power in the middle of a disk write", node(*lost))
        }
        Fault::RegionPowerLoss { region } => format!("{} loses power", names.region_name(*region)),
        Fault::Pause { node: paused } => format!("{} is paused", node(*paused)),
        Fault::LongOutage { node: down_node } => {
            format!("{} has a long outage", node(*down_node))
        }
        Fault::LongAbsence { node: absent } => {
            format!("{} has been switched off for 120 days", node(*absent))
        }
        Fault::RegionLost { region } => {
            format!("{} is destroyed with its disks, then replaced by new nodes", names.region_name(*region))
        }
        Fault::ClockDrift { node: clock_node, ppm } => {
            format!("the clock of {} drifts by {ppm:+} ppm", node(*clock_node))
        }
        Fault::ClockStep { node: clock_node, by_ms } => {
            let direction = if *by_ms < 0 { "back" } else { "ahead" };
            format!(
                "the clock of {} jumps {} {direction}",
                node(*clock_node),
                format_duration_ms(by_ms.unsigned_abs())
            )
        }
        Fault::BootClockBack { node: clock_node, by_ms } => {
            format!(
                "{} restarts with its clock set back by {}",
                node(*clock_node),
                format_duration_ms(*by_ms)
            )
        }
        other => describe_disk_or_cluster_fault(other, names),
    }
}

fn describe_disk_or_cluster_fault(fault: &Fault, names: &ClusterNames) -> String {
    let node = |id: &_| names.node_name(*id);
    match fault {
        Fault::FailedSync { node: id } => format!("an fsync fails on {}", node(id)),
        Fault::DiskFull { node: id } => format!("the disk of {} is full", node(id)),
        Fault::DiskError { node: id } => format!("all disk I/O fails on {}", node(id)),
        Fault::SlowDisk { node: id, by_ms } => {
            format!("each disk operation on {} takes {} longer", node(id), format_duration_ms(*by_ms))
        }
        Fault::BitFlip { node: id } => {
            format!("{} loses power, and one bit of a session record flips on its disk", node(id))
        }
        Fault::AddNode { region } => format!("a new node joins {}", names.region_name(*region)),
        Fault::RemoveNode { node: id } => format!("{} is removed permanently", node(id)),
        Fault::DrainNode { node: id } => {
            format!("{} is drained, then returned to service", node(id))
        }
        Fault::RetireNode { node: id } => {
            format!("{} is drained, then removed once it has handed over its data", node(id))
        }
        Fault::ReplaceNode { node: id } => {
            format!("{} loses its disk and is replaced by a new node with the same name", node(id))
        }
        Fault::RemovedNodeReturns { node: id } => {
            format!("{} is removed, then restarts with its old disk", node(id))
        }
        Fault::WipedNode { node: id } => format!("{} restarts with an empty disk", node(id)),
        Fault::ClonedDisk { node: id } => format!("a second node starts with a copy of {}'s disk", node(id)),
        Fault::BackupRestored { node: id } => {
            format!("{} restarts from an old copy of its disk", node(id))
        }
        Fault::Poison { node: id } => {
            format!("malformed and forged log entries arrive over {}'s link", node(id))
        }
        Fault::WrongKey { region } => {
            format!("a node with the wrong cluster key tries to join {}", names.region_name(*region))
        }
        Fault::NodesMoved { nodes } => {
            format!("nodes restart at new addresses ({})", names.join_node_names(nodes))
        }
        Fault::ZoneLoss { node: id } => format!("the availability zone of {} loses power", node(id)),
        Fault::OldSnapshot { node: id } => {
            format!("{} restarts from an old disk snapshot, including its Raft state", node(id))
        }
        Fault::Restore { region } => {
            format!(
                "a backup is taken in {}, then restored into the running cluster",
                names.region_name(*region)
            )
        }
        Fault::KeyRotation => "the cluster, signing and disk keys are rotated".to_owned(),
        Fault::RollingRestart => "all nodes restart, one at a time".to_owned(),
        Fault::Overload { region } => {
            format!("{} is flooded with requests", names.region_name(*region))
        }
        other => other.class().name().to_owned(),
    }
}

fn describe_network_partition_mode(mode: NetworkPartitionMode) -> &'static str {
    match mode {
        NetworkPartitionMode::Drop => "messages are dropped",
        NetworkPartitionMode::Hold => "messages are delayed until it heals",
    }
}

fn format_permille_as_percent(permille: u16) -> String {
    format!("{}%", f64::from(permille) / 10.0)
}
