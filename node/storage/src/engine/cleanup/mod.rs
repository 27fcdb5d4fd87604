//! Deletes data that is no longer needed: expired and idle sessions, retired origins, and partitions that
//! have moved to other nodes.

mod deadline;
mod idle;
pub(super) mod release;
mod retire;
pub(super) mod schedule;
mod sweep;
