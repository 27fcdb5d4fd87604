//! Whole clusters in one process: real gRPC over pipes, time under control.

mod addresses;
mod callers;
mod cluster;
mod cluster_key;
mod founding;
mod harness;
mod recovery;
mod removal;
mod storage;
