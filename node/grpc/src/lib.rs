//! The gRPC front end: decodes requests, obtains their permits, passes them to the request service, and encodes responses.

mod access;
mod census;
mod cluster_service;
mod condition;
mod convert;
mod directory;
mod ending;
mod explain;
mod export;
mod feed;
mod figures;
mod forwarded;
mod handler;
mod health;
mod keep_alive;
mod metrics;
mod node_changes;
mod pipeline;
mod services;
mod session_service;
mod stalled;
mod timeout;
mod token_endpoints;
mod token_service;

pub use ending::Endings;
pub use metrics::Metrics;
pub use services::{Api, ApiParts};
pub use sojourn_replication::Broadcast;
pub use token_endpoints::Credentials;
pub use token_endpoints::{TokenEndpoints, Unanswered};

pub use sojourn_base::status;
