//! Who belongs to the cluster. Raft holds this and nothing else.
//!
//! The rest of the node sees only a watched [`Membership`], which it may read at
//! any time: nothing here ever blocks a session, with or without a leader.
//!
//! [`Members::start`] founds a cluster, joins one or comes back to it. What Raft
//! agrees on is [`ClusterState`], changed by its pure `apply`; the leader brings
//! Raft's own members in line with it in small idempotent steps (`reconcile`).
//! Where nodes are is known sooner than committed (`addresses`); a cluster is founded
//! once (`founding`), and its nodes have one cluster key (`cluster_key`).

mod abstention;
mod addresses;
mod admission;
mod change;
mod cluster_key;
mod config;
mod core;
mod disk;
mod elections;
mod error;
mod failures;
mod founding;
mod identity;
mod introductions;
mod join;
mod log_store;
mod members;
mod network;
mod peers;
mod plan;
mod publish;
mod raft_types;
mod reconcile;
pub mod recovery;
mod service;
mod silence;
mod start;
mod state;
mod state_machine;
mod view;
mod voters;
mod zones;

pub use addresses::{AddressBook, Announcement};
pub use change::{Candidate, Change, ChangeOutcome, REPLICA_ID_MAX, Refusal};
pub use config::{LocalNode, MembershipConfig, WEIGHT_MAX};
pub use disk::Disk;
pub use error::MembershipError;
pub use founding::Lobby;
pub use identity::DiskIdentity;
pub use members::Members;
pub use peers::keys_at;
pub use plan::ChangePlan;
pub use service::MembershipRpc;
pub use state::{ClusterState, Lineage, Serving};
pub use view::{Membership, MembershipWatch, Node, NodeState};
pub use voters::desired_voters;

#[cfg(test)]
mod tests;
