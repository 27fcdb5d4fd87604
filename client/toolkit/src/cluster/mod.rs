//! Runs a local cluster of real node processes, and locates and connects to the cluster that a command
//! targets.

mod connect;
mod contexts;
pub mod control;
mod links;
mod location;
mod process;
mod proxy;
mod running;
mod spec;
mod standalone;
mod state;
mod view;

pub use self::connect::{connect_from_args, connect_to_region, connect_via_node};
pub use self::contexts::{ConnectionSettings, LOCAL_CONTEXT_NAME, SavedClusterConnections};
pub use self::links::WanLinkStatus;
pub use self::location::ClusterLocation;
pub use self::process::NodeProcessReport;
pub use self::running::LocalCluster;
pub use self::spec::{BASE_PORT_DEFAULT, EngineSection, LocalClusterSpec, find_free_base_port};
pub use self::standalone::{REDIS_PASSWORD_VARIABLE, StandaloneNode};
pub use self::state::{ClusterState, NodeEntry};
pub use self::view::{DigestComparison, NodeStatusView, compare_digests, fetch_member_views};
