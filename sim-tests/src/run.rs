//! Runs one simulation on a dedicated thread, with either the core logic or whole nodes, as its plan
//! specifies.

use std::any::Any;
use std::cell::RefCell;

use crate::internal::plan::{Plan, SimulationDetailLevel};
use crate::internal::record::RunOutcome;
use crate::internal::recorder::Recorder;
use crate::run_error::SimulationAborted;
use crate::{core_level, full_level};

/// The name of every thread that runs a simulation. The panic hook uses it to recognize those threads.
pub const SIMULATION_THREAD_NAME: &str = "simulation";

thread_local! {
    static CURRENT_RUN_DESCRIPTION: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Describes the simulation that this thread is running: its seed, its scenario, and whether it simulates
/// whole nodes or only their core logic. Returns `None` outside a simulation thread.
#[must_use]
pub fn current_run_description() -> Option<String> {
    CURRENT_RUN_DESCRIPTION.with_borrow(Clone::clone)
}

/// Runs the simulation that `plan` describes. It uses a new thread, so that no thread-local state carries
/// over from one run to the next. If `keep_timeline` is true, the outcome lists every event, which an HTML
/// report needs.
///
/// # Errors
/// Returns [`SimulationAborted`] if the simulator itself failed or the simulated code panicked.
pub fn run(plan: &Plan, keep_timeline: bool) -> Result<RunOutcome, SimulationAborted> {
    run_on_new_thread(plan, keep_timeline, || {})
}

/// Runs the simulation that `plan` describes, with the deliberate bug `bug` enabled. The bug affects only
/// this run's thread.
///
/// # Errors
/// Returns [`SimulationAborted`] if the simulator itself failed or the simulated code panicked.
#[cfg(feature = "planted-bugs")]
pub fn run_with_injected_bug(
    plan: &Plan,
    bug: sojourn_node::internal::model::injected_bugs::InjectedBug,
) -> Result<RunOutcome, SimulationAborted> {
    run_on_new_thread(plan, false, move || sojourn_node::internal::model::injected_bugs::activate(Some(bug)))
}

fn describe_run(plan: &Plan) -> String {
    let Plan { seed, level, scenario, .. } = plan;
    let scenario = scenario.as_ref().map(|name| format!(" of scenario {name}")).unwrap_or_default();
    format!("seed {seed}{scenario} at the {} level", level.name())
}

fn run_on_new_thread(
    plan: &Plan,
    keep_timeline: bool,
    prepare: impl FnOnce() + Send + 'static,
) -> Result<RunOutcome, SimulationAborted> {
    let recorder = Recorder::new(plan, keep_timeline);
    let plan = plan.clone();
    let run = move || {
        CURRENT_RUN_DESCRIPTION.replace(Some(describe_run(&plan)));
        prepare();
        match plan.level {
            SimulationDetailLevel::Core => core_level::run(&plan, recorder),
            SimulationDetailLevel::FullStack => full_level::run(&plan, recorder),
        }
    };
    let thread = std::thread::Builder::new().name(SIMULATION_THREAD_NAME.into()).spawn(run);
    let thread = thread.map_err(|error| SimulationAborted(error.to_string()))?;
    thread.join().unwrap_or_else(|panic| {
        Err(SimulationAborted(format!("the simulated code panicked: {}", panic_message(&*panic))))
    })
}

/// Returns the message in a panic payload, or `no message` if the payload is not a string.
#[must_use]
pub fn panic_message(payload: &(dyn Any + Send)) -> &str {
    let message = payload.downcast_ref::<String>().map(String::as_str);
    message.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("no message")
}
