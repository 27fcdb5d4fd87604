//! Defines which fault classes each simulation level supports.

use super::FaultClass;
use crate::internal::plan::SimulationDetailLevel;

/// The fault classes that cannot be injected when only the nodes' core logic is simulated, each with the
/// reason.
const FAULTS_UNSUPPORTED_IN_CORE_ONLY: &[(FaultClass, &str)] = &[
    (FaultClass::WrongKey, "the service that checks a joining node's key is stubbed out"),
    (FaultClass::NodesMoved, "Raft is stubbed out, so it has no peer addresses"),
    (FaultClass::OldSnapshot, "Raft is stubbed out, so it has no log to roll back"),
    (FaultClass::Restore, "the export service is not simulated"),
    (FaultClass::SlowLink, "the in-sync set, which excludes a slow node, is not simulated"),
    (FaultClass::BlockedPort, "requests between nodes need no connections"),
    (FaultClass::LongAbsence, "only Redis keys outlive their tombstones, and Redis is not simulated"),
    (FaultClass::KeyRotation, "the nodes have no key files"),
];

/// The fault classes that cannot be injected when whole nodes are simulated, each with the reason.
pub const FAULTS_UNSUPPORTED_IN_FULL_STACK: &[(FaultClass, &str)] = &[
    (FaultClass::Duplicate, "nodes use TCP, which does not duplicate messages"),
    (FaultClass::Reorder, "nodes use TCP, which does not reorder messages within a connection"),
    (FaultClass::Poison, "every peer runs the production code, which sends no invalid entries"),
];

/// Returns the fault classes that the simulation level `level` can inject.
pub fn supported_fault_classes(level: SimulationDetailLevel) -> impl Iterator<Item = FaultClass> {
    FaultClass::ALL.iter().copied().filter(move |class| is_fault_supported(level, *class))
}

/// Returns whether the simulator can inject faults of this class. That depends on `level`: whether it runs
/// only the core logic, or whole nodes.
#[must_use]
pub fn is_fault_supported(level: SimulationDetailLevel, class: FaultClass) -> bool {
    let unsupported = match level {
        SimulationDetailLevel::Core => FAULTS_UNSUPPORTED_IN_CORE_ONLY,
        SimulationDetailLevel::FullStack => FAULTS_UNSUPPORTED_IN_FULL_STACK,
    };
    unsupported.iter().all(|(unsupported, _)| *unsupported != class)
}
