//! The error for a simulation that could not finish.

/// The error for a run that could not finish, because the simulator itself failed or the simulated code
/// panicked. Invariant violations are reported in `RunOutcome` instead.
#[derive(Debug, thiserror::Error)]
#[error("the simulation could not finish: {0}")]
pub struct SimulationAborted(pub String);
