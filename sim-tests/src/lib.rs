//! Deterministic simulation of the production node and client library.
//!
//! A [`plan`] describes the cluster, the workload and the faults. [`run`] executes a plan at the core level
//! or the full level. At both levels, the same oracle and invariants check the [`record`] of events.

#[cfg(not(tokio_unstable))]
compile_error!(
    "the simulator needs `--cfg tokio_unstable` (see .cargo/config.toml; a RUSTFLAGS variable overrides it)"
);

mod clients;
mod core_level;
pub mod coverage;
pub mod drill;
mod env;
mod failing;
mod full_level;
mod ids;
mod interpose;
mod invariants;
mod names;
mod oracle;
pub mod places;
pub mod plan;
#[cfg(feature = "planted-bugs")]
pub mod plants;
pub mod prose;
pub mod record;
pub mod report;
mod run;
pub mod scenarios;
pub mod shrink;

pub use failing::Failing;
pub use names::Unknown;
pub use plan::INEXPRESSIBLE;
#[cfg(feature = "planted-bugs")]
pub use run::run_planted;
pub use run::{RunError, SIMULATION_THREAD, panic_message, played_here, run};
