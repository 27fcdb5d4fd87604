//! The options that shape a node's configuration and certificate.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use sojourn_net::{check_address, split_address};

use crate::args::PrepareClusterFilesArgs;

const OPERATIONS_LISTEN_DEFAULT: &str = "127.0.0.1:7081";
const REDIS_PORT_DEFAULT: u16 = 6379;

/// The settings of a generated configuration. The default describes a directory from a release that stored
/// no options, and did not enable the Redis port.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct NodeOptions {
    operations_listen: Option<String>,
    /// `None` if the Redis port is disabled.
    pub(super) redis: Option<RedisOptions>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RedisOptions {
    /// `None` for the default port on all interfaces.
    pub(super) listen: Option<String>,
    #[serde(default)]
    pub(super) plaintext: bool,
}

impl NodeOptions {
    pub(super) fn for_new_cluster() -> Self {
        Self { operations_listen: None, redis: Some(RedisOptions::default()) }
    }

    /// Overrides these options with those on the command line.
    pub(super) fn with_arguments(mut self, args: &PrepareClusterFilesArgs) -> Result<Self, String> {
        if let Some(address) = &args.operations_listen {
            check_address(address)
                .map_err(|allowed| format!("invalid --operations-listen address; allowed: {allowed}"))?;
            self.operations_listen = Some(address.clone());
        }
        if let Some(address) = &args.redis_listen {
            check_address(address)
                .map_err(|allowed| format!("invalid --redis-listen address; allowed: {allowed}"))?;
            if port_of(address) == Some(0) {
                return Err("invalid --redis-listen address; allowed: a port from 1 to 65535".to_owned());
            }
            self.redis.get_or_insert_default().listen = Some(address.clone());
        }
        if args.redis_plaintext {
            self.redis.get_or_insert_default().plaintext = true;
        }
        if args.no_redis {
            self.redis = None;
        }
        Ok(self)
    }

    pub(super) fn operations_listen(&self) -> &str {
        self.operations_listen.as_deref().unwrap_or(OPERATIONS_LISTEN_DEFAULT)
    }

    /// Returns the Redis port of the first node on a host, or `None` if the port is disabled.
    pub(super) fn first_redis_port(&self) -> Option<u16> {
        Some(self.redis.as_ref()?.listen.as_deref().and_then(port_of).unwrap_or(REDIS_PORT_DEFAULT))
    }
}

pub(super) fn port_of(address: &str) -> Option<u16> {
    split_address(address).map(|(_, port)| port)
}

/// Checks that `name` is an IP address, or a DNS name with an optional wildcard as its first label.
pub(super) fn check_certificate_name(name: &str) -> Result<(), String> {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    let is_dns_name = name.len() <= 253 && name.strip_prefix("*.").unwrap_or(name).split('.').all(is_label);
    if is_dns_name || name.parse::<IpAddr>().is_ok() {
        return Ok(());
    }
    Err(format!("invalid --certificate-name {name:?}; allowed: a DNS name or an IP address, without a port"))
}
