//! Runs one core-level simulation from start to finish.

use tokio::runtime::{Builder, RngSeed};

use super::SimulatedWorld;
use crate::internal::plan::Plan;
use crate::internal::record::RunOutcome;
use crate::internal::recorder::Recorder;
use crate::run_error::SimulationAborted;

/// Runs the simulation that `plan` describes, using only the nodes' core logic, without gRPC or Raft.
pub(crate) fn run(plan: &Plan, recorder: Recorder) -> Result<RunOutcome, SimulationAborted> {
    // With a paused clock, tokio jumps to the next timer as soon as all tasks are idle. The seed makes
    // `select!` deterministic.
    let seed = RngSeed::from_bytes(&plan.seed.to_le_bytes());
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).rng_seed(seed).build();
    let runtime = runtime.map_err(|error| SimulationAborted(error.to_string()))?;
    let outcome = runtime.block_on(run_simulation(plan, recorder));
    // Drop the remaining tasks, so that none outlives the run.
    drop(runtime);
    outcome
}

/// Bootstraps the cluster, and then runs the workload, the faults and the final checks concurrently with the
/// event loop.
async fn run_simulation(plan: &Plan, recorder: Recorder) -> Result<RunOutcome, SimulationAborted> {
    let sim = SimulatedWorld::new(plan, recorder);
    {
        let mut world = sim.lock();
        for (node, region) in plan.shape.nodes_with_regions() {
            let offset_ms = plan.shape.clock_offsets_ms.get(usize::from(node.0)).copied();
            world.add_machine(region, offset_ms.unwrap_or_default());
        }
        world.bootstrap_cluster().map_err(|error| SimulationAborted(error.to_string()))?;
        let nodes: Vec<_> = plan.shape.nodes_with_regions().map(|(node, _)| node).collect();
        for node in nodes {
            world.start_node(node);
        }
        world.run_raft_round();
    }
    let phases = async {
        let outcome = super::phases::run_all_phases(&sim).await;
        sim.lock().end_run();
        outcome
    };
    let event_loop = super::run_event_loop(&sim);
    tokio::pin!(phases, event_loop);
    let result = tokio::select! {
        biased;
        () = &mut event_loop => Ok(()),
        result = &mut phases => result,
    };
    result?;
    let placeholder = Recorder::new(plan, false);
    let (recorder, simulated_us) = sim.lock().tear_down(placeholder);
    Ok(recorder.finish(simulated_us))
}
