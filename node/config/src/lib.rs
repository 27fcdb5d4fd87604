//! The node's configuration file, which contains every limit and default and is validated at startup.
//!
//! Each subsystem defines its own section, and `Settings` combines them. An unknown key or an out-of-range value is
//! an error that names the setting. [`Config`] is the released subset of `Settings`, for programs that embed a node.
//!
//! Start with `settings.rs`. `section.rs` explains how to add a setting.

mod access;
mod api;
mod audit;
mod compat;
mod engine;
mod http;
mod http_url;
#[doc(hidden)]
pub mod internal;
mod node;
mod node_keys;
mod paths;
mod redis;
mod replication;
mod section;
mod security_setting;
mod settings;

pub use self::http::{CookieFormat, GatewayConfig, HttpConfig, OidcProviderConfig, is_secure_url};
pub use access::AccessConfig;
pub use api::ApiConfig;
pub use audit::{AUDIT_FILE_COUNT_UPPER_BOUND, AuditConfig, AuditFailureAction};
pub use node::{KeyFiles, NodeConfig};
pub use redis::{RedisConfig, RedisKeyPrefixConfig, WriteAfterDeleteRule};
pub use sojourn_base::config_error::ConfigError;

pub use crate::compat::*;

#[cfg(test)]
mod tests;
