//! The options that shape a node's configuration and certificate.

use std::fmt::Display;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use sojourn_net::{check_address, split_address};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::internal::extra_config;

use crate::args::PrepareClusterFilesArgs;

const OPERATIONS_LISTEN_DEFAULT: &str = "127.0.0.1:7081";
const REDIS_PORT_DEFAULT: u16 = 6379;
const HTTP_PORT_DEFAULT: u16 = 7301;

/// The settings of a generated configuration. The default describes a directory from a release that stored
/// no options, and did not enable the Redis port.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct NodeOptions {
    operations_listen: Option<String>,
    /// `None` if the Redis port is disabled.
    pub(super) redis: Option<RedisOptions>,
    /// `None` if the HTTP port is disabled. That is the default even for a new cluster, because scripts append
    /// their own `[http]` and `[access]` sections, and TOML allows each section only once.
    pub(super) http: Option<HttpOptions>,
    pub(super) extra_config: Option<toml::Table>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HttpOptions {
    /// `None` for the default port on all interfaces.
    pub(super) listen: Option<String>,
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
        Self { redis: Some(RedisOptions::default()), ..Self::default() }
    }

    /// Overrides these options with those on the command line.
    pub(super) fn with_arguments(mut self, args: &PrepareClusterFilesArgs) -> Result<Self, CliError> {
        if let Some(address) = &args.operations_listen {
            check_address(address).map_err(|allowed| invalid_address("--operations-listen", allowed))?;
            self.operations_listen = Some(address.clone());
        }
        if let Some(address) = &args.redis_listen {
            check_client_address("--redis-listen", address)?;
            self.redis.get_or_insert_default().listen = Some(address.clone());
        }
        if args.redis_plaintext {
            self.redis.get_or_insert_default().plaintext = true;
        }
        if args.no_redis {
            self.redis = None;
        }
        if args.http.is_requested() {
            self.http.get_or_insert_default();
        }
        if let Some(address) = &args.http.listen {
            check_client_address("--http-listen", address)?;
            self.http = Some(HttpOptions { listen: Some(address.clone()) });
        }
        if let Some(path) = &args.extra_config {
            self.extra_config = Some(extra_config::read(path)?);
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

    /// Returns the HTTP port of the first node on a host, or `None` if the port is disabled.
    pub(super) fn first_http_port(&self) -> Option<u16> {
        Some(self.http.as_ref()?.listen.as_deref().and_then(port_of).unwrap_or(HTTP_PORT_DEFAULT))
    }
}

fn check_client_address(flag: &str, address: &str) -> Result<(), CliError> {
    check_address(address).map_err(|allowed| invalid_address(flag, allowed))?;
    if port_of(address) == Some(0) {
        return Err(invalid_address(flag, "a port from 1 to 65535"));
    }
    Ok(())
}

fn invalid_address(flag: &str, allowed: impl Display) -> CliError {
    CliError::Usage(format!("invalid {flag} address; allowed: {allowed}"))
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
