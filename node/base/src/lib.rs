//! The infrastructure that every other server crate builds on.
//!
//! | module | responsibility |
//! |---|---|
//! | [`env`](mod@env) | The clock, randomness, network and task spawning, all of which the simulator replaces. |
//! | [`security`] | Certificate identities, revocation lists, keys and passwords. |
//! | [`transport`] | Mutual TLS, peer identity, and limits on connections and buffers. |
//! | [`status`] | Error reasons and their gRPC status codes. |
//! | [`telemetry`] | Logs, traces and counters. |
//! | [`rate_limiter`] | The rate limiter for requests, audit lines and lookups. |
//! | [`toml_file`], [`config_error`] | TOML parsing with errors that name the setting. |
//!
//! # Invariants
//! - Only `env` reads a clock, generates random numbers, spawns a task or opens a socket. `clippy.toml` enforces this.
//! - No secret, session ID or value reaches a log, trace, metric or error message.
//!
//! Start with `env/mod.rs`.

mod compat;
pub mod config_error;
pub mod env;
#[doc(hidden)]
pub mod internal;
pub mod rate_limiter;
pub mod security;
pub mod status;
pub mod telemetry;
pub mod toml_file;
pub mod transport;
mod version;
