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
mod key_files;
mod node;
mod observer;
mod phases;
mod world;

use std::sync::{Arc, Once};

use crate::internal::plan::{Plan, SimulationDetailLevel, generate_simulation_plan};
use crate::internal::record::RunOutcome;
use crate::internal::recorder::{Recorder, SharedRecorder};
use crate::interpose;
use crate::run_error::SimulationAborted;

/// Long enough for the nodes to handle their first RPCs.
const WARM_UP_DURATION_US: u64 = 2_000_000;

/// Runs the simulation that `plan` describes, using complete nodes and the real client library. Call this on
/// a thread that has not used any randomness yet. Otherwise, the run is not reproducible.
pub(crate) fn run(plan: &Plan, recorder: Recorder) -> Result<RunOutcome, SimulationAborted> {
    static WARM_UP: Once = Once::new();
    // If the warm-up fails, the run itself reports the same error.
    WARM_UP.call_once(|| drop(std::thread::spawn(warm_up).join()));
    interpose::intercept_time_and_randomness(plan.seed).map_err(SimulationAborted)?;
    let shared_recorder = SharedRecorder::new(recorder);
    let mut world = world::SimulatedWorld::new(Arc::new(plan.clone()), shared_recorder.clone())?;
    phases::run_all_phases(&mut world)?;
    shared_recorder.finish().ok_or_else(|| SimulationAborted("the event recorder was already closed".into()))
}

/// Initializes the nodes' lazy statics. Those that create hash maps advance their thread's hash seeds, so the first
/// run of a process would otherwise differ from later ones.
fn warm_up() -> Result<(), SimulationAborted> {
    let plan = generate_simulation_plan(0, SimulationDetailLevel::FullStack);
    interpose::intercept_time_and_randomness(plan.seed).map_err(SimulationAborted)?;
    let recorder = SharedRecorder::new(Recorder::new(&plan, false));
    let mut world = world::SimulatedWorld::new(Arc::new(plan), recorder)?;
    while world.now_us() < WARM_UP_DURATION_US {
        world.step()?;
    }
    Ok(())
}
