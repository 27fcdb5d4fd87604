//! Tests the client library against fake nodes in the same process.
//!
//! The nodes use real gRPC and TLS over in-memory connections, and store sessions in a plain map.

#![allow(clippy::unwrap_used, clippy::panic, clippy::disallowed_methods, reason = "tests, helpers included")]

#[cfg(feature = "web")]
#[path = "../browser/mod.rs"]
mod browser;
#[cfg(feature = "web")]
mod documentation;
mod failover;
mod identity;
mod multiplexing;
mod read_cache;
mod support;
#[cfg(feature = "tower-sessions")]
mod tower_store;
mod typed_api;
#[cfg(feature = "web")]
mod web;
