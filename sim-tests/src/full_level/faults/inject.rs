//! Dispatches a planned fault to its implementation.

use super::active_fault::MaybeActiveFault;
use super::{
    absence, address_change, disk, drain, fencing, key_rotation, membership, network, power, restore,
};
use crate::full_level::world::SimulatedWorld;
use crate::internal::plan::Fault;
use crate::run_error::SimulationAborted;

/// Injects a planned fault by dispatching to the module for its kind.
pub(super) fn inject_fault(
    world: &mut SimulatedWorld,
    fault_index: usize,
    fault: &Fault,
) -> Result<MaybeActiveFault, SimulationAborted> {
    Ok(match fault {
        Fault::RegionCut { .. }
        | Fault::Partition { .. }
        | Fault::OneWay { .. }
        | Fault::Bridge { .. }
        | Fault::Clog { .. }
        | Fault::Loss { .. }
        | Fault::Delay { .. }
        | Fault::SlowLink { .. }
        | Fault::BlockedPort { .. }
        | Fault::Reset { .. }
        | Fault::Overload { .. } => network::inject_network_fault(world, fault_index, fault),
        Fault::PowerLoss { .. }
        | Fault::RegionPowerLoss { .. }
        | Fault::ZoneLoss { .. }
        | Fault::Pause { .. }
        | Fault::LongOutage { .. }
        | Fault::ClockDrift { .. }
        | Fault::ClockStep { .. }
        | Fault::BootClockBack { .. }
        | Fault::RollingRestart => power::inject_host_fault(world, fault_index, fault),
        Fault::FailedSync { .. }
        | Fault::DiskFull { .. }
        | Fault::DiskError { .. }
        | Fault::SlowDisk { .. }
        | Fault::BitFlip { .. }
        | Fault::OldSnapshot { .. }
        | Fault::BackupRestored { .. } => disk::inject_disk_fault(world, fault_index, fault),
        Fault::RegionLost { .. }
        | Fault::AddNode { .. }
        | Fault::RemoveNode { .. }
        | Fault::ReplaceNode { .. } => membership::inject_membership_fault(world, fault_index, fault)?,
        Fault::DrainNode { .. } | Fault::RetireNode { .. } => drain::inject_drain_fault(world, fault),
        Fault::RemovedNodeReturns { .. }
        | Fault::WipedNode { .. }
        | Fault::ClonedDisk { .. }
        | Fault::WrongKey { .. } => fencing::inject_illegitimate_node_fault(world, fault_index, fault)?,
        Fault::Restore { region } => restore::inject_backup_and_restore(world, usize::from(*region)),
        Fault::KeyRotation => key_rotation::inject_key_rotation(world),
        Fault::LongAbsence { node } => absence::inject_return(world, *node),
        Fault::NodesMoved { nodes } => address_change::inject_address_change(world, nodes),
        Fault::Duplicate { .. } | Fault::Reorder { .. } | Fault::Poison { .. } => None,
    })
}
