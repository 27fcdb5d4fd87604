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
mod certificates;
mod cluster;
mod concurrent_logins;
mod console;
mod daemon;
mod files;
mod formats;
mod full_disk;
mod graceful_shutdown;
mod guards;
mod http_port;
mod id_keys;
mod identity;
mod idle_expiry;
mod kill;
mod known_vulnerabilities;
mod load_shedding;
mod metrics;
mod oidc_logout;
mod readiness;
mod redis;
mod redis_frameworks;
mod redis_lifetime;
mod redis_operations;
mod redis_pipelining;
mod redis_records;
mod retries;
mod secrets;
mod service_manager;
mod session_counts;
mod single_node;
mod support;
mod token_endpoints;
mod traces;
mod transport;
mod wear;
