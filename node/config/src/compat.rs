//! Deprecated names from earlier releases. The crate root re-exports them.

#![allow(deprecated, reason = "deprecated items refer to each other")]

use crate::{AuditFailureAction, Config, NodeConfig, RedisKeyPrefixConfig, WriteAfterDeleteRule};

#[deprecated(note = "renamed to `WriteAfterDeleteRule`")]
#[doc(hidden)]
pub type AfterDelete = WriteAfterDeleteRule;

#[deprecated(note = "renamed to `AuditFailureAction`")]
#[doc(hidden)]
pub type OnFailure = AuditFailureAction;

#[deprecated(note = "renamed to `RedisKeyPrefixConfig`")]
#[doc(hidden)]
pub type PrefixConfig = RedisKeyPrefixConfig;

impl Config {
    #[deprecated(note = "renamed to `default_toml`")]
    #[doc(hidden)]
    pub fn default_text() -> String {
        Self::default_toml()
    }
}

impl NodeConfig {
    #[deprecated(note = "renamed to `advertised_address`")]
    #[doc(hidden)]
    pub fn advertised(&self) -> &str {
        self.advertised_address()
    }

    #[deprecated(note = "renamed to `advertises_wildcard_address`")]
    #[doc(hidden)]
    pub fn advertises_any_address(&self) -> bool {
        self.advertises_wildcard_address()
    }

    #[deprecated(note = "renamed to `is_bootstrap_node`")]
    #[doc(hidden)]
    pub fn founds(&self) -> bool {
        self.is_bootstrap_node()
    }
}
