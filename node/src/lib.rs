//! The Sojourn server: sessions that every region reads and writes locally, as
//! CRDTs that meet again without losing a field.
//!
//! ARCHITECTURE.md at the top of the repository is the map of these modules.

/// True if a planted fault is active.
#[cfg(feature = "planted-bugs")]
macro_rules! planted {
    ($plant:ident) => {
        crate::planted::is_active(crate::planted::Plant::$plant)
    };
}

/// Without the feature `planted-bugs` no fault is there, and nothing is left of this.
#[cfg(not(feature = "planted-bugs"))]
macro_rules! planted {
    ($plant:ident) => {
        false
    };
}

pub mod access;
pub mod api;
pub mod audit;
mod check;
pub mod config;
mod config_error;
pub mod console;
pub mod coordinator;
pub mod daemon;
pub mod directory;
mod disk_watch;
pub mod engine;
pub mod env;
pub mod feed;
mod gate;
mod http_server;
pub mod membership;
mod old_snapshot;
mod open_files;
pub mod placement;
#[cfg(feature = "planted-bugs")]
pub mod planted;
mod probes;
mod readiness;
pub mod recover;
pub mod redis;
mod reload;
pub mod replication;
pub mod run;
pub mod security;
pub mod service;
pub mod session;
pub mod status;
pub mod store;
mod supervisor;
pub mod telemetry;
mod token_endpoints;
pub mod tokens;
mod toml_file;
pub mod transport;
