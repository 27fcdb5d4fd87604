//! Gives a starting node the cluster's certificate revocations, before it can read the record that replicates them.

mod exchange;
mod storage;

pub(crate) use self::exchange::{fetch_from_peers, service};
pub(crate) use self::storage::{load, save_changes};
