//! Deterministic simulation of the production node and client library.
//!
//! A [`plan::Plan`] describes the cluster, the workload and the faults. [`run()`] executes a plan at one of two
//! levels: the core level simulates only the core logic, and the full level simulates whole nodes and
//! clients. At both levels, the [`record`] of events is checked against the same invariants and the same
//! model of correct behavior (the oracle).
//!
//! A run depends only on its plan and seed, so every failure can be replayed. Start with `plan/mod.rs`, and
//! then read `run.rs`. The public modules are adapters that offer the faults and operations of release 7983501e.

#[cfg(not(tokio_unstable))]
compile_error!(
    "the simulator needs `--cfg tokio_unstable` (see .cargo/config.toml; a RUSTFLAGS variable overrides it)"
);

mod compat;
mod core_level;
mod env;
mod failure;
mod full_level;
mod interpose;
mod invariants;
mod known_ids;
mod name_lookup;
mod oracle;
mod retry_policy;
mod run;
mod run_error;
mod session_content;

/// Unstable. The simulator itself, whose types may gain faults, operations and events. No release freezes it.
#[doc(hidden)]
#[path = ""]
pub mod internal {
    pub mod coverage;
    pub mod drill;
    #[cfg(feature = "planted-bugs")]
    pub mod injected_bugs;
    pub mod plan;
    pub mod plan_validation;
    pub mod prose;
    pub mod record;
    pub mod recorder;
    pub mod report;
    pub mod scenarios;
    pub mod shrink;

    pub use self::plan::FAULTS_UNSUPPORTED_IN_FULL_STACK;
    pub use crate::failure::RunFailure;
    pub use crate::name_lookup::UnknownNameError;
    #[cfg(feature = "planted-bugs")]
    pub use crate::run::run_with_injected_bug;
    pub use crate::run::{SIMULATION_THREAD_NAME, current_run_description, panic_message, run};
    pub use crate::run_error::SimulationAborted;
}

pub use compat::*;
pub use internal::{
    SIMULATION_THREAD_NAME, SimulationAborted, UnknownNameError, current_run_description, panic_message,
};
