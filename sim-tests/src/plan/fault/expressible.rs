//! Which level can express which fault.

use super::FaultClass;
use crate::plan::Level;

/// Fault classes that the core level cannot express, each with the reason.
const BEYOND_CORE: &[(FaultClass, &str)] = &[
    (FaultClass::WrongKey, "the service that asks a newcomer for its key is stood in for"),
    (FaultClass::NodesMoved, "Raft, which must find its members, is stood in for"),
    (FaultClass::OldSnapshot, "Raft, whose log goes back, is stood in for"),
    (FaultClass::Restore, "the export service is not part of it"),
];

/// Fault classes that the full level cannot express, each with the reason.
pub const INEXPRESSIBLE: &[(FaultClass, &str)] = &[
    (FaultClass::Duplicate, "the nodes speak over TCP, which repeats no message"),
    (FaultClass::Reorder, "the nodes speak over TCP, where no message overtakes another of its connection"),
    (FaultClass::Poison, "every peer here is the shipped node, which sends no poison"),
];

/// The fault classes that a level can express.
pub fn expressible(level: Level) -> impl Iterator<Item = FaultClass> {
    FaultClass::ALL.iter().copied().filter(move |class| is_expressible(level, *class))
}

/// Whether a level can express a fault class.
#[must_use]
pub fn is_expressible(level: Level, class: FaultClass) -> bool {
    let beyond = match level {
        Level::Core => BEYOND_CORE,
        Level::Full => INEXPRESSIBLE,
    };
    beyond.iter().all(|(beyond, _)| *beyond != class)
}
