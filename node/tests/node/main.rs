//! Integration tests of production nodes, with sled on real disks, TLS on real sockets, and real processes.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stdout,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and runs on the real runtime"
)]

mod access;
mod addresses;
mod census;
mod certificates;
mod cluster;
mod console;
mod daemon;
mod files;
mod formats;
mod full_disk;
mod guards;
mod id_keys;
mod idle;
mod kill;
mod known_flaws;
mod metrics;
mod redis;
mod redis_bursts;
mod redis_frameworks;
mod redis_lifetime;
mod redis_operations;
mod redis_records;
mod secrets;
mod single_node;
mod stop;
mod support;
mod token_endpoints;
mod traces;
mod transport;
