//! Deterministic simulation of the production node and client library.
//!
//! A [`plan::Plan`] describes the cluster, the workload and the faults. [`run()`] executes a plan at one of two
//! levels: the core level simulates only the core logic, and the full level simulates whole nodes and
//! clients. At both levels, the [`record`] of events is checked against the same invariants and the same
//! model of correct behavior (the oracle).
//!
//! A run depends only on its plan and seed, so every failure can be replayed. Start with `plan/mod.rs`, and
//! then read `run.rs`.

#[cfg(not(tokio_unstable))]
compile_error!(
    "the simulator needs `--cfg tokio_unstable` (see .cargo/config.toml; a RUSTFLAGS variable overrides it)"
);

mod core_level;
pub mod coverage;
pub mod drill;
mod env;
mod failure;
mod full_level;
#[cfg(feature = "planted-bugs")]
pub mod injected_bugs;
mod interpose;
mod invariants;
mod known_ids;
mod name_lookup;
mod oracle;
pub mod plan;
pub mod plan_validation;
pub mod prose;
pub mod record;
pub mod recorder;
pub mod report;
mod retry_policy;
mod run;
mod run_error;
pub mod scenarios;
mod session_content;
pub mod shrink;

pub use crate::run_error::SimulationAborted;
pub use failure::RunFailure;
pub use name_lookup::UnknownNameError;
pub use plan::FAULTS_UNSUPPORTED_IN_FULL_STACK;
#[cfg(feature = "planted-bugs")]
pub use run::run_with_injected_bug;
pub use run::{SIMULATION_THREAD_NAME, current_run_description, panic_message, run};
