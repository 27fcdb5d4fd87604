//! The public interface over gRPC: services, and the way between messages and the node's own types.

mod access;
mod batch;
mod census;
mod cluster_service;
mod condition;
mod convert;
mod create;
mod directory;
mod ending;
mod explain;
mod export;
mod feed;
mod figures;
mod forward;
mod forwarded;
mod handler;
mod health;
mod ids;
mod keep_alive;
mod metrics;
mod node_changes;
mod pipeline;
mod serve;
mod services;
mod session_service;
mod soon;
mod stalled;
mod target;
mod timeout;
mod token_endpoints;
mod token_service;

pub use crate::replication::Broadcast;
pub use ending::Endings;
pub use metrics::Metrics;
pub use services::{Api, ApiParts};
pub use token_endpoints::{TokenEndpoints, Unanswered};

pub use crate::status;
