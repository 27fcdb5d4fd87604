//! What goes wrong.

mod expressible;
mod particulars;
mod table;

use serde::{Deserialize, Serialize};

pub use expressible::{INEXPRESSIBLE, expressible, is_expressible};
pub(crate) use particulars::Particulars;
pub use table::{Fault, FaultClass};

use super::NodeId;

/// What happens to messages across a cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cut {
    /// They are lost, and connections break once that is noticed.
    Drop,
    /// They wait, and arrive after the heal.
    Hold,
}

/// A fault and its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedFault {
    /// When it begins, in milliseconds from the start of chaos.
    pub at_ms: u64,
    /// How long it lasts, in milliseconds.
    pub lasts_ms: u64,
    /// The fault.
    pub fault: Fault,
}

macro_rules! one_node {
    ($fault:expr) => {
        match $fault {
            Fault::PowerLoss { node, .. }
            | Fault::Pause { node }
            | Fault::LongOutage { node }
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
            | Fault::Poison { node } => Some(node),
            _ => None,
        }
    };
}

impl Fault {
    /// The one node, its disk or its clock that the fault acts on; none for a fault of the
    /// network, of a region or of the whole cluster.
    #[must_use]
    pub fn node(&self) -> Option<NodeId> {
        one_node!(self).copied()
    }

    /// As [`Self::node`], to be changed.
    pub fn node_mut(&mut self) -> Option<&mut NodeId> {
        one_node!(self)
    }
}
