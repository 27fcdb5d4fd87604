//! Tests that run whole clusters in one process, with real gRPC over in-memory streams and a paused clock.

mod addresses;
mod authentication;
mod bootstrap;
mod cluster;
mod cluster_key;
mod cluster_record;
mod harness;
mod recovery;
mod removal;
mod storage;
