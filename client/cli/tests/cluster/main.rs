//! End-to-end tests through Sojourn's public interfaces.
//!
//! They use real processes, sled and TLS, and can inject network partitions between regions.

#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test fails by panicking, and waits by the real clock for real processes"
)]

mod access_tokens;
mod backup;
mod bad_input;
mod bootstrap;
#[path = "../../../tests/browser/mod.rs"]
mod browser;
mod cache;
mod cluster_key;
mod command_line;
mod compare_and_set;
mod contexts;
mod crash;
mod doctor;
mod endings;
mod every_operation;
mod export;
mod extra_node;
mod feed;
mod harness;
mod identities;
mod json;
mod least_privilege;
mod levels;
mod lifecycle;
mod load;
mod lookups;
mod lost_majority;
mod moves;
mod node_changes;
#[expect(dead_code, reason = "only the node's tests rotate the key")]
#[path = "../../../../node/tests/node/support/oidc_provider.rs"]
mod oidc_provider;
mod policies;
mod prepare;
mod principals;
mod raw_grpc;
mod read_and_touch;
mod receipts;
mod recovery;
#[expect(dead_code, reason = "only the node's tests check the wire format")]
#[path = "../../../../node/tests/node/support/redis_client.rs"]
mod redis_client;
mod redis_node_changes;
mod regions;
mod removed_certificate;
mod rolling_restart;
mod rotation;
mod sessions_max;
mod shared;
#[path = "../../../../node/tests/node/support/signal.rs"]
mod signal;
mod staleness;
mod supervisor;
mod terminal_escaping;
mod tokens;
mod tower_sessions;
mod unresponsive_node;
mod url_client;
mod wait_for_peers;
mod web;
