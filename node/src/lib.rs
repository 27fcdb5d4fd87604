//! The Sojourn server: assembles a node from the server crates, and runs it as the `sojournd` process.
//!
//! This crate contains the wiring ([`run`]), the process around it ([`daemon`], [`recover`]) and the web [`console`].
//! It also re-exports the modules of the crates below it, so that the simulator and other embedders need only one
//! dependency. `ARCHITECTURE.md` in the repository shows how the crates fit together.
//!
//! # Invariants
//! - [`run`] receives its clock, randomness, network and store from the caller, so the simulator runs the same code
//!   as `sojournd`.
//! - The re-exported paths are also the node's log targets.
//!
//! Start with `run.rs`.

mod admission;
mod check;
mod cluster_record;
mod compat;
pub mod console;
pub mod daemon;
mod disk_watch;
mod file_permissions;
mod health_check;
mod http_port;
mod http_server;
#[doc(hidden)]
pub mod internal;
mod keys;
mod long_polls;
mod memory_budget;
mod old_snapshot;
mod open_files;
mod probes;
mod readiness;
pub mod recover;
mod recovery_request;
mod reload;
mod revocations;
pub mod run;
mod run_error;
mod running_binary;
mod setting_digests;
mod supervisor;
mod systemd_unit;
mod token_endpoints;
mod upgrade_state;
mod workers;

pub use sojourn_base::{env, security, status, telemetry, transport};
pub use sojourn_config as config;
pub use sojourn_grpc as api;
pub use sojourn_membership as membership;
#[cfg(feature = "planted-bugs")]
pub use sojourn_model::injected_bugs;
pub use sojourn_model::{directory, feed, placement, session, tokens};
pub use sojourn_redis as redis;
pub use sojourn_replication as replication;
pub use sojourn_service::{access, audit, coordinator, service};
pub use sojourn_storage::{engine, store};

#[cfg(feature = "planted-bugs")]
#[doc(hidden)]
pub use crate::compat::root::*;
