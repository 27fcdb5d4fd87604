//! Runs a local cluster of real node processes, and locates and connects to the cluster that a command
//! targets.

mod connect;
mod contexts;
pub mod control;
mod links;
mod place;
mod plan;
mod process;
mod running;
mod state;
mod view;

pub use self::connect::{client, client_of, reach};
pub use self::contexts::{Access, Contexts, LOCAL};
pub use self::links::LinkReport;
pub use self::place::Place;
pub use self::plan::{BASE_PORT_DEFAULT, EngineSection, Plan, free_base_port};
pub use self::process::NodeReport;
pub use self::running::LocalCluster;
pub use self::state::{ClusterState, NodeEntry};
pub use self::view::{Comparison, NodeView, compare_digests, views_of};
