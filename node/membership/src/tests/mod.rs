//! Tests that run whole clusters in one process, with real gRPC over in-memory streams and a paused clock.

mod addresses;
mod callers;
mod cluster;
mod cluster_key;
mod founding;
mod harness;
mod recovery;
mod removal;
mod storage;
