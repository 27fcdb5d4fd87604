//! Who a node is and where it lives.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use sojourn_base::config_error::ConfigError;
use sojourn_base::security::identity::valid_name;
use sojourn_base::security::keys::{ClusterKey, KeyError};
use sojourn_base::security::{IdKeys, PeerIdentity};
use sojourn_base::transport::PeerRoutes;
use sojourn_net::{check_address, split_address};
use sojourn_storage::store::DiskKeys;

/// Who a node is and where it lives.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// The cluster; in every certificate.
    pub cluster_id: String,
    /// Unique in the cluster; in the node's certificate. `$POD_NAME` stands for that environment variable.
    pub name: String,
    /// In the node's certificate; may be a variable, too.
    pub region: String,
    /// Its availability zone, if any; may be a variable, too. Replicas go to distinct zones first.
    #[serde(default)]
    pub zone: String,
    /// `host:port` to listen at.
    pub listen: String,
    /// `host:port` where other nodes and clients reach this node; `listen` by default.
    /// `{name}` and `{region}` stand for the node's own.
    #[serde(default)]
    pub advertise: Option<String>,
    /// Where its data is; belongs to this node alone.
    pub data_dir: PathBuf,
    /// Its share of partitions relative to other nodes of its region, 1 to 1000. Default 1.
    #[serde(default = "one")]
    pub weight: u32,
    /// The name of the node that founds the cluster, the same on all nodes. It does so once more
    /// than half of the other seeds have said that they know of no cluster; without effect later.
    #[serde(default)]
    pub founder: Option<String>,
    /// True on exactly one node of a new cluster, in place of `founder`: this one founds it, unless
    /// somebody knows of the cluster; without effect later.
    #[serde(default)]
    pub bootstrap: bool,
    /// How long a `bootstrap` node with an empty disk waits for word of the cluster if seeds do not
    /// answer or there are none, before it founds one. Default 2000; 0 where no other node can exist.
    #[serde(default = "bootstrap_wait_ms")]
    pub bootstrap_wait_ms: u64,
    /// `host:port` of nodes to join through.
    #[serde(default)]
    pub seeds: Vec<String>,
    /// Addresses to use in place of advertised ones: region → name → `host:port`.
    #[serde(default)]
    pub routes: PeerRoutes,
}

/// Keys, each in a file of 32 bytes as 64 hexadecimal digits.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyFiles {
    /// The cluster's, the same on all nodes.
    pub cluster_key_file: PathBuf,
    /// That of this node's disk, which can be replaced. Default: empty, the cluster's key seals the disk.
    #[serde(default)]
    pub disk_key_file: PathBuf,
    /// The key that `disk_key_file` replaces, for one start. Default: empty.
    #[serde(default)]
    pub previous_disk_key_file: PathBuf,
    /// That which ids of new sessions are hashed with and access tokens are signed with, the same on all nodes. Default:
    /// empty, the cluster's.
    #[serde(default)]
    pub id_key_file: PathBuf,
    /// Those that are known beside it: of older sessions, and the next one. Default: none.
    #[serde(default)]
    pub other_id_key_files: Vec<PathBuf>,
}

impl KeyFiles {
    /// The keys of this node's disk, if it has any of its own.
    ///
    /// # Errors
    /// A file cannot be read or holds something else.
    pub fn disk_keys(&self) -> Result<Option<DiskKeys>, KeyError> {
        let read = |file: &PathBuf| match file.as_os_str().is_empty() {
            true => Ok(None),
            false => ClusterKey::read(file).map(|key| Some(key.at_rest_key())),
        };
        let (current, previous) = (read(&self.disk_key_file)?, read(&self.previous_disk_key_file)?);
        Ok(current.map(|current| DiskKeys { current, previous }))
    }

    /// The keys of session ids and access tokens.
    ///
    /// # Errors
    /// A file cannot be read or holds something else.
    pub fn id_keys(&self) -> Result<IdKeys, KeyError> {
        let cluster = ClusterKey::read(&self.cluster_key_file)?;
        let fingerprint = cluster.fingerprint();
        let is_own = !self.id_key_file.as_os_str().is_empty();
        let current = if is_own { ClusterKey::read(&self.id_key_file)? } else { cluster };
        let others = self.other_id_key_files.iter().map(|file| ClusterKey::read(file));
        Ok(IdKeys::new(current, others.collect::<Result<_, _>>()?, fingerprint))
    }
}

fn one() -> u32 {
    1
}

/// Twice as long as each member pauses between two calls of a founder that it has lost.
fn bootstrap_wait_ms() -> u64 {
    2_000
}

impl NodeConfig {
    /// Where others reach this node.
    #[must_use]
    pub fn advertised(&self) -> &str {
        self.advertise.as_deref().unwrap_or(&self.listen)
    }

    /// The host in the advertised address, without the brackets of an IPv6 address.
    #[must_use]
    pub fn advertised_host(&self) -> &str {
        split_address(self.advertised()).map_or(self.advertised(), |(host, _)| host)
    }

    /// Whether the advertised address stands for every address of this machine, as `0.0.0.0`
    /// does: to others it is no address at all.
    #[must_use]
    pub fn advertises_any_address(&self) -> bool {
        let host = split_address(self.advertised()).map(|(host, _)| host.parse::<IpAddr>());
        matches!(host, Some(Ok(host)) if host.is_unspecified())
    }

    /// Whether it founds the cluster if its disk is empty.
    #[must_use]
    pub fn founds(&self) -> bool {
        self.bootstrap || self.founder.as_ref() == Some(&self.name)
    }

    /// How long it waits for word of the cluster before it founds one though too few seeds have
    /// answered; none: for ever.
    #[must_use]
    pub fn bootstrap_wait(&self) -> Option<Duration> {
        let has_others = self.seeds.iter().any(|seed| seed != self.advertised());
        let wait = Duration::from_millis(self.bootstrap_wait_ms);
        (self.founder.is_none() || !has_others).then_some(wait)
    }

    /// Takes over environment variables that `name`, `region` and `zone` stand for, and puts the first two where `advertise` leaves
    /// room for them, so that all nodes can have one file.
    pub(super) fn fill_in(&mut self, variable: impl Fn(&str) -> Option<String>) -> Result<(), ConfigError> {
        for (field, value) in
            [("node.name", &mut self.name), ("node.region", &mut self.region), ("node.zone", &mut self.zone)]
        {
            // No name begins like this.
            let Some(named) = value.strip_prefix('$') else { continue };
            *value =
                variable(named).filter(|set| !set.is_empty()).ok_or_else(|| ConfigError::OutOfRange {
                    field: field.to_owned(),
                    actual: format!("{value:?}"),
                    allowed: "the name of an environment variable that is set and not empty".to_owned(),
                })?;
        }
        if let Some(advertise) = &mut self.advertise {
            *advertise = advertise.replace("{name}", &self.name).replace("{region}", &self.region);
        }
        Ok(())
    }

    /// What its certificate must say.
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
            bootstrap_wait_ms: bootstrap_wait_ms(),
            seeds: vec!["127.0.0.1:7002".into()],
            routes: PeerRoutes::new(),
        }
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        name("node.cluster_id", &self.cluster_id)?;
        name("node.name", &self.name)?;
        name("node.region", &self.region)?;
        if !self.zone.is_empty() {
            name("node.zone", &self.zone)?;
        }
        address("node.listen", &self.listen)?;
        reachable("node.advertise", self.advertised())?;
        ConfigError::check_range("node.weight", self.weight, 1, 1_000)?;
        self.seeds.iter().try_for_each(|seed| reachable("node.seeds", seed))?;
        let routes = self.routes.values().flat_map(|nodes| nodes.values());
        routes.into_iter().try_for_each(|route| reachable("node.routes", route))?;
        ConfigError::check_range("node.bootstrap_wait_ms", self.bootstrap_wait_ms, 0, 600_000)?;
        if let Some(founder) = &self.founder {
            name("node.founder", founder)?;
            let contradicts = self.bootstrap && *founder != self.name;
            let allowed = "this node's name or no value, because node.bootstrap is true";
            out_of_range(!contradicts, "node.founder", founder, allowed)?;
        }
        if !self.founds() && self.seeds.is_empty() {
            return Err(ConfigError::OutOfRange {
                field: "node.seeds".into(),
                actual: "empty".into(),
                allowed: "at least one host:port, unless this node is the bootstrap node".into(),
            });
        }
        Ok(())
    }
}

fn name(field: &str, value: &str) -> Result<(), ConfigError> {
    out_of_range(valid_name(value), field, value, "1 to 64 characters from [a-z0-9_.-]")
}

fn address(field: &str, value: &str) -> Result<(), ConfigError> {
    check_address(value).or_else(|allowed| out_of_range(false, field, value, &allowed))
}

/// An address that others are to connect to.
pub(super) fn reachable(field: &str, value: &str) -> Result<(), ConfigError> {
    address(field, value)?;
    let has_port = split_address(value).is_some_and(|(_, port)| port > 0);
    out_of_range(has_port, field, value, "host:port with a port from 1 to 65535")
}

fn out_of_range(valid: bool, field: &str, value: &str, allowed: &str) -> Result<(), ConfigError> {
    if valid {
        return Ok(());
    }
    let (field, actual, allowed) = (field.to_owned(), format!("{value:?}"), allowed.to_owned());
    Err(ConfigError::OutOfRange { field, actual, allowed })
}
