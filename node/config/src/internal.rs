//! Unstable. What only Sojourn's own crates may use. No release freezes it.

pub use crate::access::AccessSettings;
pub use crate::api::ApiSettings;
pub use crate::engine::EngineSettings;
pub use crate::http::{CookieEncoding, GatewaySettings, HttpSettings};
pub use crate::node_keys::{KeyReloadError, NodeKeys};
pub use crate::redis::RedisSettings;
pub use crate::replication::ReplicationSettings;
pub use crate::security_setting::SecuritySetting;
pub use crate::settings::Settings;
