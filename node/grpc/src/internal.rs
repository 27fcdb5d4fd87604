//! Unstable. What only Sojourn's own crates may use. No release freezes it.

pub use crate::key_status::{KeyUsers, describe_keys};
pub use crate::services::GrpcApiInputs;
pub use crate::services::HTTP_PORT_SERVICES;
pub use crate::settings::{LocalSettings, SettingsMonitor, deviating_nodes};
pub use crate::timeout::timeout_from_headers;
