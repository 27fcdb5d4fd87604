//! Decides whether a new node bootstraps the cluster or joins it, so that a cluster is created only once.
//!
//! A bootstrap node with an empty disk cannot tell whether the cluster is new or the node has lost its data.
//! It therefore asks its seeds, and listens for incoming requests. Members of an existing cluster keep
//! contacting a missing member, by default at least once per second (see `addresses`).

mod decision;
mod enrollment;
mod startup_service;

pub(super) use self::enrollment::{BOOTSTRAP_REPLICA_ID, BootstrapOrJoinContext, obtain_replica_id};
pub use self::startup_service::StartupService;
