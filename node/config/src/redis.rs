//! Sessions over the protocol of Redis.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use sojourn_base::config_error::ConfigError;
use sojourn_base::security::identity::valid_name;

/// Where Redis clients are answered, and how.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RedisConfig {
    /// `host:port` for Redis clients. Default: empty, there is none.
    pub listen: String,
    /// The `host:port` that Sentinel discovery returns for this node. Default: empty, the address that the client reached.
    pub advertise: String,
    /// The master name that Sentinel clients ask for. Default: `mymaster`.
    pub sentinel_master_name: String,
    /// The namespace of the sessions; database 1 has that of this name and `.1`, and so on. Default: `redis`.
    pub namespace: String,
    /// Speak TLS, with the node's certificate. Clients need none. Default: no.
    pub tls: bool,
    /// A file with the password that clients must give. Default: empty, they need none.
    pub password_file: PathBuf,
    /// Users with a password of their own, each with the file that has it. Default: none.
    pub users: BTreeMap<String, PathBuf>,
    /// Connections at one time; further ones are refused. Default 10 000.
    pub connections_max: usize,
    /// How libraries use their keys, where that is not known or other than usual.
    #[serde(rename = "prefix", skip_serializing_if = "Vec::is_empty")]
    pub prefixes: Vec<PrefixConfig>,
}

/// How the keys of one library are used. What is left out is as it is known of the library.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct PrefixConfig {
    /// What the keys begin with.
    pub starts_with: String,
    /// Whether a key lives again that is written after its end.
    pub after_delete: Option<AfterDelete>,
    /// Values are JSON objects: of each, requests and regions change the members one by one.
    pub json: Option<bool>,
    /// The field with the user's name, and after dots the way to it in JSON or in objects of Java; empty: none has it.
    pub principal: Option<String>,
    /// `SCAN` and `KEYS` give the keys back. For that each session keeps the name of its key, which holds its id.
    /// Default: no.
    pub listed: bool,
}

/// Whether a key lives again that is written after it was deleted or has expired.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AfterDelete {
    /// Always, as with Redis.
    #[default]
    Always,
    /// Unless the request that writes it has read it before its end.
    IfSeenAbsent,
    /// Never: the library makes a new key.
    Never,
}

impl Default for RedisConfig {
    fn default() -> Self {
        Self {
            listen: String::new(),
            advertise: String::new(),
            sentinel_master_name: "mymaster".to_owned(),
            namespace: "redis".to_owned(),
            tls: false,
            password_file: PathBuf::new(),
            users: BTreeMap::new(),
            connections_max: 10_000,
            prefixes: Vec::new(),
        }
    }
}

impl RedisConfig {
    pub fn has_password(&self) -> bool {
        !self.password_file.as_os_str().is_empty() || !self.users.is_empty()
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let is_name = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "_.-".contains(c);
        // Room for the number of a database.
        if !(1..=60).contains(&self.namespace.len()) || !self.namespace.chars().all(is_name) {
            return Err(invalid("redis.namespace", &self.namespace, "1 to 60 characters from [a-z0-9_.-]"));
        }
        if !self.advertise.is_empty() {
            super::node::reachable("redis.advertise", &self.advertise)?;
        }
        let master_name = &self.sentinel_master_name;
        if !(1..=128).contains(&master_name.len()) || !master_name.chars().all(|c| c.is_ascii_graphic()) {
            let allowed = "1 to 128 printable ASCII characters without spaces";
            return Err(invalid("redis.sentinel_master_name", master_name, allowed));
        }
        ConfigError::check_range("redis.connections_max", self.connections_max, 1, 1 << 20)?;
        if let Some(user) = self.users.keys().find(|user| !valid_name(user)) {
            return Err(invalid("redis.users", user, "names of 1 to 64 characters from [a-z0-9_.-]"));
        }
        let is_here = self.listen.is_empty() || is_loopback(&self.listen);
        let is_safe = is_here || self.tls && self.has_password();
        if !is_safe {
            let allowed = "a loopback address such as 127.0.0.1:6379, unless redis.tls is true and either \
                redis.password_file or redis.users is set";
            return Err(invalid("redis.listen", &self.listen, allowed));
        }
        Ok(())
    }
}

fn invalid(field: &str, actual: &str, allowed: &str) -> ConfigError {
    ConfigError::OutOfRange {
        field: field.to_owned(),
        actual: format!("{actual:?}"),
        allowed: allowed.to_owned(),
    }
}

fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_start_matches('[').trim_end_matches(']');
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}
