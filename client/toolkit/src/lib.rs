//! The parts of the `sojourn` tool that its commands and its benchmarks share.
//!
//! | module | responsibility |
//! |---|---|
//! | [`cluster`] | Finds and connects to a cluster, and runs a local one as child processes. |
//! | [`wan`] | Proxies that add latency, bandwidth limits and network partitions between local regions. |
//! | [`certificate_authority`], [`dev_ca`] | Issues certificates. |
//! | [`api_keys`] | Creates and revokes API keys. |
//! | [`args`], [`error`], [`output`], [`progress`] | Common arguments, exit codes, and text or JSON output. |
//! | [`private_files`] | Writes files that only their owner can read. |
//! | [`host`] | The real clock, randomness and task spawning. |
//!
//! This code never runs in the simulator. It still uses the clock and spawns tasks only through `host`, so that the
//! workspace's lint against direct use needs one exception.
//!
//! Start with `cluster/mod.rs`.

pub mod api_keys;
pub mod args;
pub mod certificate_authority;
pub mod cluster;
pub mod dev_ca;
pub mod error;
mod extra_config;
pub mod host;
#[doc(hidden)]
pub mod internal;
pub mod output;
pub mod private_files;
pub mod progress;
pub mod wan;
