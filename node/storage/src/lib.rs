//! Stores one node's sessions, in memory and on disk.
//!
//! [`engine`] applies writes, keeps the replication log (which is also the write-ahead log) and writes checkpoints.
//! [`store`] persists its batches, with sled, log files and encryption at rest behind one trait.
//!
//! # Invariants
//! - A write changes its record and appends to the log under one partition lock, so replication sees exactly the
//!   writes that were applied.
//! - A partition lock is never held across an `await`.
//! - A synced write is acknowledged only after the fsync that covers it.
//!
//! Start with `engine/write/mod.rs`, and then read the `Store` trait in `store/mod.rs`.

mod compact_map;
mod compat;
pub mod engine;
#[doc(hidden)]
pub mod internal;
pub mod store;
