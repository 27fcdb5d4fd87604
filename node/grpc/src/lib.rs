//! The gRPC front end: decodes requests, obtains their permits, passes them to the request service, and encodes responses.
//!
//! Session requests never bypass the request service, so limits, access control and auditing are the same as on the
//! Redis port. The cluster service and the metrics page are here too.
//!
//! Start with `services.rs`, which assembles the services, and then read `session_service.rs`.

mod access;
mod access_service;
mod backup_service;
mod caller;
mod cluster_service;
mod compat;
mod convert;
mod diagnostics;
mod directory;
mod explain;
mod export_service;
mod feed_service;
mod forwarded;
mod handler;
mod health;
#[doc(hidden)]
pub mod internal;
mod keep_alive;
mod key_status;
mod metrics;
mod node_changes;
mod pipeline;
mod region_service;
mod services;
mod session_service;
mod settings;
mod stall_timeout;
mod stats;
mod stream_shutdown;
mod timeout;
mod token_service;
mod upgrade_service;

pub use metrics::Metrics;
pub use services::{APPLICATION_SERVICES, GrpcApi};
pub use sojourn_replication::PubSubBroadcast;
#[doc(inline)]
pub use sojourn_service::service::tokens::{
    AdmittedSession, ClientCredentials, HttpOperations, TokenEndpointError, TokenEndpoints,
};
pub use stream_shutdown::StreamShutdown;

pub use sojourn_base::status;

pub use crate::compat::*;
