//! The faults that a plan can inject.

mod parameters;
mod support;
mod table;

use serde::{Deserialize, Serialize};

pub(crate) use parameters::FaultParameterSource;
pub use support::{FAULTS_UNSUPPORTED_IN_FULL_STACK, is_fault_supported, supported_fault_classes};
pub use table::{Fault, FaultClass};

use super::NodeId;

/// Determines what happens to messages that are sent across a network partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NetworkPartitionMode {
    /// Messages are dropped, and connections break once the loss is detected.
    Drop,
    /// Messages are queued, and delivered when the partition heals.
    Hold,
}

/// A fault together with its start time and duration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedFault {
    /// The fault's start time, in milliseconds after the workload and fault injection begin.
    #[serde(rename = "at_ms")]
    pub start_at_ms: u64,
    /// The fault's duration, in milliseconds.
    pub lasts_ms: u64,
    /// The fault to inject.
    pub fault: Fault,
}

macro_rules! one_node {
    ($fault:expr) => {
        match $fault {
            Fault::PowerLoss { node, .. }
            | Fault::Pause { node }
            | Fault::LongOutage { node }
            | Fault::LongAbsence { node }
            | Fault::ClockDrift { node, .. }
            | Fault::ClockStep { node, .. }
            | Fault::BootClockBack { node, .. }
            | Fault::FailedSync { node }
            | Fault::DiskFull { node }
            | Fault::DiskError { node }
            | Fault::SlowDisk { node, .. }
            | Fault::BitFlip { node }
            | Fault::RemoveNode { node }
            | Fault::DrainNode { node }
            | Fault::RetireNode { node }
            | Fault::ReplaceNode { node }
            | Fault::RemovedNodeReturns { node }
            | Fault::WipedNode { node }
            | Fault::ClonedDisk { node }
            | Fault::BackupRestored { node }
            | Fault::ZoneLoss { node }
            | Fault::OldSnapshot { node }
            | Fault::SlowLink { node, .. }
            | Fault::BlockedPort { node }
            | Fault::Poison { node } => Some(node),
            _ => None,
        }
    };
}

impl FaultClass {
    /// Returns whether the fault splits the cluster into two sides that cannot reach each other.
    pub(crate) fn is_network_partition(self) -> bool {
        matches!(self, Self::RegionCut | Self::Partition)
    }
}

impl Fault {
    /// Returns the single node whose process, disk, clock or network interface the fault targets. Returns `None`
    /// for faults between nodes, and for faults of a region or the whole cluster.
    #[must_use]
    pub fn target_node(&self) -> Option<NodeId> {
        one_node!(self).copied()
    }

    /// Returns a mutable reference to the node that the fault targets, like [`Self::target_node`].
    pub fn target_node_mut(&mut self) -> Option<&mut NodeId> {
        one_node!(self)
    }
}
