//! The `[node]` and `[keys]` sections of the configuration.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sojourn_base::config_error::ConfigError;
use sojourn_base::security::identity::is_valid_name;
use sojourn_base::security::keys::{ClusterKey, KeyError};
use sojourn_base::security::{PeerIdentity, SessionIdKeys};
use sojourn_base::transport::PeerAddressOverrides;
use sojourn_net::{check_address, split_address};
use sojourn_storage::store::DiskKeys;

/// A node's identity and addresses, and how it finds its cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// The name of the cluster. It must match the cluster name in every certificate.
    pub cluster_id: String,
    /// The node's name, which must be unique in the cluster and match its certificate. A value such as
    /// `$POD_NAME` is read from that environment variable.
    pub name: String,
    /// The node's region, which must match its certificate. It can be an environment variable, such as
    /// `$REGION`.
    pub region: String,
    /// The node's availability zone, if any. Replicas are placed in different zones where possible. It can be
    /// an environment variable, such as `$ZONE`.
    #[serde(default)]
    pub zone: String,
    /// The `host:port` to listen on for gRPC clients and other nodes.
    pub listen: String,
    /// The `host:port` that clients and other nodes use to reach this node. The placeholders `{name}` and
    /// `{region}` expand to the node's values. Default: the value of `listen`.
    #[serde(default)]
    pub advertise: Option<String>,
    /// The data directory. It must not be shared with another node.
    pub data_dir: PathBuf,
    /// The node's share of partitions relative to the other nodes in its region, from 1 to 1,000. Default: 1.
    #[serde(default = "default_weight")]
    pub weight: u32,
    /// The name of the node that bootstraps the cluster. Set the same value on all nodes.
    ///
    /// That node creates the cluster once more than half of the other nodes in `seeds` report that they do
    /// not belong to a cluster. The setting has no effect after that.
    #[serde(default)]
    pub founder: Option<String>,
    /// Whether this node bootstraps a new cluster, unless it learns of an existing one. It has no effect once
    /// the node belongs to a cluster.
    ///
    /// This is an alternative to `founder`. Set it on exactly one node.
    #[serde(default)]
    pub bootstrap: bool,
    /// How long a `bootstrap` node with an empty disk waits to hear from an existing cluster before it
    /// creates one, in milliseconds. Default: 2,000.
    ///
    /// The wait applies if `seeds` is empty or the nodes in it do not respond. Use 0 only if no other node
    /// can exist.
    #[serde(default = "default_bootstrap_wait_ms")]
    pub bootstrap_wait_ms: u64,
    /// The `host:port` addresses of the nodes to contact when joining the cluster.
    #[serde(default)]
    pub seeds: Vec<String>,
    /// Addresses to use instead of other nodes' advertised addresses, by region and node name.
    #[serde(default)]
    pub routes: PeerAddressOverrides,
}

/// The paths of the key files. Each file contains 32 bytes as 64 hexadecimal digits, or the keys of its rotations.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyFiles {
    /// The file with the cluster key, a secret that must be the same on all nodes.
    pub cluster_key_file: PathBuf,
    /// The file with a rotatable key that encrypts this node's disk. Default: empty, which uses the cluster
    /// key.
    #[serde(default)]
    pub disk_key_file: PathBuf,
    /// The file with the previous disk encryption key during a key rotation. It is needed only for the first
    /// start with the new key. Default: empty.
    #[serde(default)]
    pub previous_disk_key_file: PathBuf,
    /// The file with the key from which a new cluster derives its index key, which hashes session IDs, and its first
    /// signing key. It must be the same on all nodes. Default: empty, which uses the cluster key.
    #[serde(default)]
    pub id_key_file: PathBuf,
    /// Further ID keys, whose sessions and tokens the node accepts. Default: none.
    #[serde(default)]
    pub other_id_key_files: Vec<PathBuf>,
}

impl KeyFiles {
    /// Loads the current and previous keys that encrypt this node's disk. Returns `None` if `disk_key_file`
    /// is not set.
    ///
    /// # Errors
    /// Fails if a file is unreadable or does not contain a valid key.
    pub fn disk_keys(&self) -> Result<Option<DiskKeys>, KeyError> {
        let read = |file: &PathBuf| match file.as_os_str().is_empty() {
            true => Ok(None),
            false => ClusterKey::read(file).map(|key| Some(key.at_rest_key())),
        };
        let current = read(&self.disk_key_file)?;
        let previous = read(&self.previous_disk_key_file)?;
        Ok(current.map(|current| DiskKeys { current, previous }))
    }

    /// Loads the keys for hashing session IDs and signing access tokens.
    ///
    /// # Errors
    /// Fails if a file is unreadable or does not contain a valid key.
    pub fn id_keys(&self) -> Result<SessionIdKeys, KeyError> {
        let cluster_key = ClusterKey::read(&self.cluster_key_file)?;
        let fingerprint = cluster_key.fingerprint();
        let has_id_key = !self.id_key_file.as_os_str().is_empty();
        let current = if has_id_key { ClusterKey::read(&self.id_key_file)? } else { cluster_key };
        let others = self.other_id_key_files.iter().map(|file| ClusterKey::read(file));
        Ok(SessionIdKeys::new(current, others.collect::<Result<_, _>>()?, fingerprint))
    }
}

fn default_weight() -> u32 {
    1
}

/// Returns the default for `bootstrap_wait_ms`: how long a new node waits to hear from an existing cluster
/// before it creates its own. The wait covers two reconnection attempts by that cluster's members.
fn default_bootstrap_wait_ms() -> u64 {
    2_000
}

impl NodeConfig {
    /// Returns the address at which clients and other nodes reach this node.
    #[must_use]
    pub fn advertised_address(&self) -> &str {
        self.advertise.as_deref().unwrap_or(&self.listen)
    }

    /// Returns the host of the advertised address, without the brackets of an IPv6 address.
    #[must_use]
    pub fn advertised_host(&self) -> &str {
        split_address(self.advertised_address()).map_or(self.advertised_address(), |(host, _)| host)
    }

    /// Returns whether the advertised address is a wildcard such as `0.0.0.0`, which other machines cannot
    /// connect to.
    #[must_use]
    pub fn advertises_wildcard_address(&self) -> bool {
        let host = split_address(self.advertised_address()).map(|(host, _)| host.parse::<IpAddr>());
        matches!(host, Some(Ok(host)) if host.is_unspecified())
    }

    /// Returns whether this node bootstraps the cluster when its disk is empty.
    #[must_use]
    pub fn is_bootstrap_node(&self) -> bool {
        self.bootstrap || self.founder.as_ref() == Some(&self.name)
    }

    /// Returns how long this node waits for its seed nodes to respond before it creates a new cluster anyway.
    /// `None` means that it waits indefinitely.
    #[must_use]
    pub fn bootstrap_wait(&self) -> Option<Duration> {
        let has_others = self.seeds.iter().any(|seed| seed != self.advertised_address());
        let wait = Duration::from_millis(self.bootstrap_wait_ms);
        (self.founder.is_none() || !has_others).then_some(wait)
    }

    /// Expands environment variables in `name`, `region` and `zone`, and then the `{name}` and `{region}`
    /// placeholders in `advertise`. This lets all nodes share one configuration file.
    pub(super) fn expand_variables(
        &mut self,
        get_env: impl Fn(&str) -> Option<String>,
    ) -> Result<(), ConfigError> {
        for (field, value) in
            [("node.name", &mut self.name), ("node.region", &mut self.region), ("node.zone", &mut self.zone)]
        {
            // This is unambiguous, because a valid name cannot start with `$`.
            let Some(variable_name) = value.strip_prefix('$') else { continue };
            *value = get_env(variable_name).filter(|set| !set.is_empty()).ok_or_else(|| {
                ConfigError::OutOfRange {
                    field: field.to_owned(),
                    actual: format!("{value:?}"),
                    allowed: "the name of an environment variable that is set and not empty".to_owned(),
                }
            })?;
        }
        if let Some(advertise) = &mut self.advertise {
            *advertise = advertise.replace("{name}", &self.name).replace("{region}", &self.region);
        }
        Ok(())
    }

    /// Returns the identity that this node's certificate must contain.
    #[must_use]
    pub fn identity(&self) -> PeerIdentity {
        PeerIdentity::Node { name: self.name.clone(), region: self.region.clone() }
    }

    pub(super) fn example() -> Self {
        Self {
            cluster_id: "dev".into(),
            name: "eu-1".into(),
            region: "eu".into(),
            listen: "127.0.0.1:7001".into(),
            advertise: Some("127.0.0.1:7001".into()),
            data_dir: "data".into(),
            weight: 1,
            zone: String::new(),
            founder: None,
            bootstrap: false,
            bootstrap_wait_ms: default_bootstrap_wait_ms(),
            seeds: vec!["127.0.0.1:7002".into()],
            routes: PeerAddressOverrides::new(),
        }
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        validate_name("node.cluster_id", &self.cluster_id)?;
        validate_name("node.name", &self.name)?;
        validate_name("node.region", &self.region)?;
        if !self.zone.is_empty() {
            validate_name("node.zone", &self.zone)?;
        }
        validate_address("node.listen", &self.listen)?;
        validate_dial_address("node.advertise", self.advertised_address())?;
        ConfigError::check_range("node.weight", self.weight, 1, 1_000)?;
        self.seeds.iter().try_for_each(|seed| validate_dial_address("node.seeds", seed))?;
        let routes = self.routes.values().flat_map(|nodes| nodes.values());
        routes.into_iter().try_for_each(|route| validate_dial_address("node.routes", route))?;
        ConfigError::check_range("node.bootstrap_wait_ms", self.bootstrap_wait_ms, 0, 600_000)?;
        if let Some(founder) = &self.founder {
            validate_name("node.founder", founder)?;
            let contradicts = self.bootstrap && *founder != self.name;
            let allowed = "this node's name or no value, because node.bootstrap is true";
            require_valid_setting(!contradicts, "node.founder", founder, allowed)?;
        }
        if !self.is_bootstrap_node() && self.seeds.is_empty() {
            return Err(ConfigError::OutOfRange {
                field: "node.seeds".into(),
                actual: "empty".into(),
                allowed: "at least one host:port, unless this node is the bootstrap node".into(),
            });
        }
        Ok(())
    }
}

fn validate_name(field: &str, value: &str) -> Result<(), ConfigError> {
    require_valid_setting(is_valid_name(value), field, value, "1 to 64 characters from [a-z0-9_.-]")
}

fn validate_address(field: &str, value: &str) -> Result<(), ConfigError> {
    check_address(value).or_else(|allowed| require_valid_setting(false, field, value, &allowed))
}

/// Validates an address that others connect to, which therefore must have a nonzero port.
pub(super) fn validate_dial_address(field: &str, value: &str) -> Result<(), ConfigError> {
    validate_address(field, value)?;
    let has_port = split_address(value).is_some_and(|(_, port)| port > 0);
    require_valid_setting(has_port, field, value, "host:port with a port from 1 to 65535")
}

fn require_valid_setting(valid: bool, field: &str, value: &str, allowed: &str) -> Result<(), ConfigError> {
    if valid {
        return Ok(());
    }
    let field = field.to_owned();
    let actual = format!("{value:?}");
    let allowed = allowed.to_owned();
    Err(ConfigError::OutOfRange { field, actual, allowed })
}
