//! The full level of the simulator: runs the production node and client library on the `turmoil` network
//! simulator.
//!
//! Each node is a host that runs `sojourn_node::run::run`, with TLS, gRPC, Raft and the engine on a simulated
//! disk. The clients of a region share one host. An additional host, which network partitions do not affect,
//! observes every node and acts as the operator.

mod blackboard;
mod certificates;
mod clients;
mod config;
mod content;
mod direct_client;
mod faults;
mod node;
mod observer;
mod phases;
mod world;

use std::sync::Arc;

use crate::interpose;
use crate::plan::Plan;
use crate::record::RunOutcome;
use crate::recorder::{Recorder, SharedRecorder};
use crate::run_error::SimulationAborted;

/// Runs the simulation that `plan` describes, using complete nodes and the real client library. Call this on
/// a thread that has not used any randomness yet. Otherwise, the run is not reproducible.
pub(crate) fn run(plan: &Plan, recorder: Recorder) -> Result<RunOutcome, SimulationAborted> {
    interpose::intercept_time_and_randomness(plan.seed).map_err(SimulationAborted)?;
    let shared_recorder = SharedRecorder::new(recorder);
    let mut world = world::SimulatedWorld::new(Arc::new(plan.clone()), shared_recorder.clone())?;
    phases::run_all_phases(&mut world)?;
    shared_recorder.finish().ok_or_else(|| SimulationAborted("the event recorder was already closed".into()))
}
