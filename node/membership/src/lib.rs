//! Cluster membership, which is the only state that Sojourn stores in Raft.
//!
//! The rest of the node only watches a [`Membership`] value, which it can read at any time. Session requests
//! therefore never wait for this module, even when there is no Raft leader.
//!
//! [`MembershipHandle::start`] bootstraps a cluster, joins one, or resumes from disk. Raft replicates a
//! [`ClusterState`], which changes only through its pure `apply` method. The main submodules are:
//!
//! - `reconcile`: the leader updates Raft's voters and learners to match the state, in small idempotent
//!   steps.
//! - `addresses`: nodes exchange their addresses directly, without waiting for a Raft commit.
//! - `bootstrap`: ensures that a cluster is created only once.
//! - `cluster_key`: checks that all nodes use the same cluster key.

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
