//! The specification of a local cluster, and the configuration files, keys and certificates generated from
//! it.

use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};

use rand::Rng;
use serde::Serialize;
use sojourn_node::config::internal::Settings;

use super::state::{ClusterState, NodeEntry};
use crate::api_keys::{self, LOCAL_KEYS_FILE_NAME};
use crate::args::shared::ClusterTopologyArgs;
use crate::dev_ca::TlsDir;
use crate::error::CliError;
use crate::extra_config;
use crate::host;
use crate::private_files::{create_private_dir, read_or_create_secret, write_private_file};
use crate::wan::LinkConditions;

const REGIONS_DEFAULT: [&str; 3] = ["eu", "us", "ap"];
const NODES_PER_REGION_DEFAULT: u16 = 3;
/// The port of a local cluster's first node, unless the user chooses another.
pub const BASE_PORT_DEFAULT: u16 = 7001;
/// The cache size of each node in a local cluster. A node's usual default, half of the machine's memory, is
/// too large because these nodes share one machine.
const CACHE_BYTES_PER_NODE: u64 = 256 << 20;

/// The access control rules that a local cluster uses if access control is enabled. They give the cluster's
/// only client every role and a rate limit that it never reaches. Benchmarks can then measure the cost of the
/// checks without any request being denied.
const ALLOW_ALL_GRANTS_TOML: &str = r#"
[[grant]]
client = "client"
namespaces = ["*"]
roles = ["read", "app", "watch", "export", "admin", "operate"]

[[limit]]
client = "client"
calls_per_second_max = 4_000_000_000
"#;

/// The proxy addresses through which a node reaches its peers in other regions, keyed by the peer's region
/// and then by its name.
pub(crate) type PeerProxyAddresses = BTreeMap<String, BTreeMap<String, String>>;

/// Everything needed to start a local cluster: its directory, nodes, ports and settings.
#[derive(Clone, Debug)]
pub struct LocalClusterSpec {
    /// The cluster's data directory.
    pub dir: PathBuf,
    /// The regions, nodes and file paths that other commands read from `cluster.json`.
    pub cluster_state: ClusterState,
    /// The latency, jitter and bandwidth of the links between regions.
    pub(crate) link_conditions: LinkConditions,
    /// If set, nodes reach other regions at this host instead of through the emulated links. The caller must
    /// route it to 127.0.0.1.
    pub cross_region_host: Option<Ipv4Addr>,
    /// The HTTP port for the first node's web console and metrics. Each further node uses the next higher
    /// port. `None` disables this listener on all nodes.
    pub http_base_port: Option<u16>,
    /// The Redis port of the first node. Each further node uses the next higher port. `None` disables the
    /// Redis listener on all nodes.
    pub redis_base_port: Option<u16>,
    /// Whether the Redis ports use TLS.
    pub redis_uses_tls: bool,
    /// The first node's port for clients with an API key. Each further node uses the next higher port. `None`
    /// disables this listener on all nodes.
    pub api_base_port: Option<u16>,
    /// Settings that are merged into the configuration of every node.
    pub extra_config: toml::Table,
    /// The storage engine settings of every node.
    pub engine_config: EngineSection,
    /// Whether nodes enforce role-based access control and a rate limit, and write an audit log.
    pub has_access_control: bool,
    /// Whether nodes listen on all IPv4 interfaces instead of only on loopback. They still advertise their
    /// loopback addresses.
    pub(super) listens_on_all_interfaces: bool,
    /// The file with the Redis password. `None` lets Redis clients connect without one.
    pub(super) redis_password_file: Option<PathBuf>,
}

impl LocalClusterSpec {
    /// Loads the specification of the cluster in `dir`, or creates a new one. Fails if the requested regions,
    /// node count or base port differ from those of an existing cluster.
    pub fn new(dir: &Path, shape: &ClusterTopologyArgs, base_port: Option<u16>) -> Result<Self, CliError> {
        create_private_dir(dir)?;
        let dir =
            fs::canonicalize(dir).map_err(|error| CliError::from_file_error("cannot find", dir, error))?;
        let cluster_state = match ClusterState::read_if_exists(&dir)? {
            Some(cluster_state) => validate_existing_cluster(cluster_state, &dir, shape, base_port)?,
            None => new_cluster_state(&dir, shape, base_port)?,
        };
        let link = LinkConditions {
            one_way_latency: shape.wan,
            jitter: shape.wan_jitter,
            bandwidth_bytes_per_s: shape.wan_bandwidth,
        };
        Ok(Self {
            dir,
            cluster_state,
            link_conditions: link,
            cross_region_host: None,
            http_base_port: None,
            redis_base_port: None,
            redis_uses_tls: false,
            api_base_port: None,
            extra_config: toml::Table::new(),
            engine_config: EngineSection::default(),
            has_access_control: false,
            listens_on_all_interfaces: false,
            redis_password_file: None,
        })
    }

    /// Creates any missing certificates, secrets and subdirectories, and writes `cluster.json`.
    pub(crate) fn create_files(&self) -> Result<(), CliError> {
        let nodes: Vec<(String, String)> =
            self.cluster_state.nodes.iter().map(|node| (node.region.clone(), node.name.clone())).collect();
        self.tls_dir().ensure_certificates_exist(&self.cluster_state.cluster_id, &nodes)?;
        for subdirectory in ["nodes", "config", "logs"] {
            create_private_dir(&self.dir.join(subdirectory))?;
        }
        read_or_create_secret(&self.cluster_key_file())?;
        read_or_create_secret(&self.console_password_file())?;
        if self.has_access_control {
            write_private_file(&self.grants_file(), ALLOW_ALL_GRANTS_TOML)?;
        }
        if self.api_base_port.is_some() {
            self.ensure_api_key_exists()?;
        }
        self.cluster_state.write(&self.dir)
    }

    /// Creates the cluster's own API key, unless it has one that was not revoked.
    fn ensure_api_key_exists(&self) -> Result<(), CliError> {
        let keys_file = self.dir.join(LOCAL_KEYS_FILE_NAME);
        let key = fs::read_to_string(self.api_key_file()).unwrap_or_default();
        if keys_file.exists() && api_keys::read(&keys_file)?.keys.iter().any(|it| it.matches(key.trim())) {
            return Ok(());
        }
        let (_, key) = api_keys::create(&keys_file, "client")?;
        write_private_file(&self.api_key_file(), &format!("{key}\n"))
    }

    /// Returns the path of the file that contains the cluster's own API key.
    pub fn api_key_file(&self) -> PathBuf {
        self.dir.join("api-key")
    }

    /// Returns the address of a node's port for clients with an API key, or `None` if that port is disabled.
    pub fn api_address(&self, node: &NodeEntry) -> Option<String> {
        self.node_address_from_base_port(self.api_base_port, node)
    }

    /// Returns the URL of that port, as the configuration of a node that has started determines it.
    pub fn api_url(&self, node: &NodeEntry) -> Option<String> {
        let uses_tls = Settings::read(&self.node_config_file(node)).ok()?.http.uses_tls();
        Some(format!("{}://{}", if uses_tls { "https" } else { "http" }, self.api_address(node)?))
    }

    fn node_config_file(&self, node: &NodeEntry) -> PathBuf {
        self.dir.join("config").join(format!("{}.toml", node.name))
    }

    /// Returns the HTTP address of a node's web console and metrics, or `None` if that listener is disabled.
    pub fn http_address(&self, node: &NodeEntry) -> Option<String> {
        self.node_address_from_base_port(self.http_base_port, node)
    }

    /// Returns the URL of that port, as the configuration of a node that has started determines it.
    pub fn operations_url(&self, node: &NodeEntry) -> Option<String> {
        let uses_tls = Settings::read(&self.node_config_file(node)).ok()?.api.uses_tls();
        Some(format!("{}://{}", if uses_tls { "https" } else { "http" }, self.http_address(node)?))
    }

    /// Returns the address of a node's Redis port, or `None` if that port is disabled.
    pub fn redis_address(&self, node: &NodeEntry) -> Option<String> {
        self.node_address_from_base_port(self.redis_base_port, node)
    }

    /// Returns the loopback address whose port is `first_port` plus the node's index in the cluster.
    fn node_address_from_base_port(&self, first_port: Option<u16>, node: &NodeEntry) -> Option<String> {
        let node_index = self.cluster_state.nodes.iter().position(|other| other.name == node.name)?;
        let port = first_port?.checked_add(u16::try_from(node_index).ok()?)?;
        Some(format!("127.0.0.1:{port}"))
    }

    /// Returns the address that a node binds in order to be reachable at `loopback_address`.
    fn listen_address(&self, loopback_address: &str) -> String {
        match sojourn_net::split_address(loopback_address) {
            Some((_, port)) if self.listens_on_all_interfaces => format!("0.0.0.0:{port}"),
            _ => loopback_address.to_owned(),
        }
    }

    /// Returns the path of the file that contains the console password for all nodes.
    pub fn console_password_file(&self) -> PathBuf {
        self.dir.join("console-password")
    }

    /// Writes a node's configuration file and returns its path.
    pub(crate) fn write_node_config(
        &self,
        node: &NodeEntry,
        routes: &PeerProxyAddresses,
    ) -> Result<PathBuf, CliError> {
        let path = self.node_config_file(node);
        let mut config = toml::Table::try_from(self.build_node_config(node, routes)).map_err(|error| {
            CliError::Other(format!("cannot write the configuration of {}: {error}", node.name))
        })?;
        extra_config::merge(&mut config, &self.extra_config);
        write_private_file(&path, &config.to_string())?;
        Ok(path)
    }

    /// Returns the path of the log file that receives a node's stdout and stderr.
    pub(crate) fn node_log_file(&self, name: &str) -> PathBuf {
        self.dir.join("logs").join(format!("{name}.log"))
    }

    /// Returns the directory of the cluster's certificates and private keys.
    pub(crate) fn tls_dir(&self) -> TlsDir {
        TlsDir::new(self.dir.join("tls"))
            .with_extra_node_host(self.cross_region_host.map(|host| host.to_string()))
    }

    fn cluster_key_file(&self) -> PathBuf {
        self.dir.join("cluster.key")
    }

    fn grants_file(&self) -> PathBuf {
        self.dir.join("grants.toml")
    }

    fn build_node_config(&self, node: &NodeEntry, routes: &PeerProxyAddresses) -> NodeConfigFile {
        let first = &self.cluster_state.nodes[0];
        let is_first = node.name == first.name;
        // Dial seeds through the emulated links, so that a network partition also prevents a node from
        // joining.
        let dial_address = |other: &NodeEntry| {
            let route = routes.get(&other.region).and_then(|nodes| nodes.get(&other.name));
            route.unwrap_or(&other.address).clone()
        };
        // The first node also needs seeds. If its data was deleted, it must learn from them that the cluster
        // exists instead of bootstrapping again.
        let seeds = if is_first { &self.cluster_state.nodes[1..] } else { &self.cluster_state.nodes[..1] };
        NodeConfigFile {
            node: NodeSection {
                cluster_id: self.cluster_state.cluster_id.clone(),
                name: node.name.clone(),
                region: node.region.clone(),
                listen: self.listen_address(&node.address),
                advertise: node.address.clone(),
                data_dir: self.dir.join("nodes").join(&node.name),
                bootstrap: is_first,
                // In a single-node cluster, there are no peers to wait for.
                bootstrap_wait_ms: if seeds.is_empty() { Some(0) } else { None },
                seeds: seeds.iter().map(dial_address).collect(),
                peer_proxy_addresses: routes.clone(),
            },
            tls: TlsSection {
                cert_file: self.tls_dir().cert_path(&node.name),
                key_file: self.tls_dir().key_path(&node.name),
                ca_file: self.tls_dir().ca_path(),
            },
            keys: ClusterKeyConfigSection { cluster_key_file: self.cluster_key_file() },
            api: ApiSection {
                client_supplied_ids_allowed: true,
                health_listen: self.listen_address(&self.http_address(node).unwrap_or_default()),
                console_password_file: self.console_password_file(),
            },
            redis: RedisSection {
                listen: self.listen_address(&self.redis_address(node).unwrap_or_default()),
                tls: self.redis_uses_tls,
                allow_plaintext: self.listens_on_all_interfaces,
                password_file: self.redis_password_file.clone(),
            },
            engine: self.engine_config,
            http: self.api_address(node).map(|address| HttpSection { listen: self.listen_address(&address) }),
            access: (self.has_access_control || self.api_base_port.is_some()).then(|| AccessSection {
                grants_file: self.has_access_control.then(|| self.grants_file()),
                api_keys_file: self.api_base_port.map(|_| self.dir.join(LOCAL_KEYS_FILE_NAME)),
            }),
            audit: self.has_access_control.then(|| AuditSection {
                file: self.dir.join("logs").join(format!("{}.audit.jsonl", node.name)),
            }),
        }
    }
}

/// The subset of a node's configuration file that a local cluster sets.
#[derive(Serialize)]
struct NodeConfigFile {
    node: NodeSection,
    tls: TlsSection,
    keys: ClusterKeyConfigSection,
    api: ApiSection,
    redis: RedisSection,
    engine: EngineSection,
    #[serde(skip_serializing_if = "Option::is_none")]
    http: Option<HttpSection>,
    #[serde(skip_serializing_if = "Option::is_none")]
    access: Option<AccessSection>,
    #[serde(skip_serializing_if = "Option::is_none")]
    audit: Option<AuditSection>,
}

#[derive(Serialize)]
struct AccessSection {
    #[serde(skip_serializing_if = "Option::is_none")]
    grants_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    api_keys_file: Option<PathBuf>,
}

#[derive(Serialize)]
struct HttpSection {
    listen: String,
}

#[derive(Serialize)]
struct AuditSection {
    file: PathBuf,
}

#[derive(Serialize)]
struct RedisSection {
    listen: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    tls: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    allow_plaintext: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    password_file: Option<PathBuf>,
}

#[derive(Serialize)]
struct ApiSection {
    /// Whether clients may supply their own session IDs. A local cluster enables this, because the
    /// `tower-sessions` library generates the IDs itself.
    #[serde(rename = "adopted_ids_allowed")]
    client_supplied_ids_allowed: bool,
    health_listen: String,
    console_password_file: PathBuf,
}

/// The `[engine]` section of a node's configuration: its cache, expiry and log settings.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct EngineSection {
    /// The maximum memory for cached sessions, in bytes.
    pub cache_bytes_max: u64,
    /// How long an expired session is kept before deletion, in milliseconds. `None` uses the node's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "removal_margin_ms")]
    pub expired_session_retention_ms: Option<u64>,
    /// How long the background expiry scan takes to visit every session once, in milliseconds. `None` uses
    /// the node's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sweep_interval_ms: Option<u64>,
    /// The maximum size of the replication log on disk, in bytes. `None` uses the node's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_disk_bytes_max: Option<u64>,
}

impl Default for EngineSection {
    fn default() -> Self {
        Self {
            cache_bytes_max: CACHE_BYTES_PER_NODE,
            expired_session_retention_ms: None,
            sweep_interval_ms: None,
            log_disk_bytes_max: None,
        }
    }
}

#[derive(Serialize)]
struct NodeSection {
    cluster_id: String,
    name: String,
    region: String,
    listen: String,
    advertise: String,
    data_dir: PathBuf,
    bootstrap: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    bootstrap_wait_ms: Option<u64>,
    seeds: Vec<String>,
    #[serde(rename = "routes")]
    peer_proxy_addresses: PeerProxyAddresses,
}

#[derive(Serialize)]
struct TlsSection {
    cert_file: PathBuf,
    key_file: PathBuf,
    ca_file: PathBuf,
}

#[derive(Serialize)]
struct ClusterKeyConfigSection {
    cluster_key_file: PathBuf,
}

fn new_cluster_state(
    dir: &Path,
    shape: &ClusterTopologyArgs,
    base_port: Option<u16>,
) -> Result<ClusterState, CliError> {
    let regions = shape.regions.clone().unwrap_or_else(|| REGIONS_DEFAULT.map(String::from).to_vec());
    let nodes = shape.nodes.unwrap_or(NODES_PER_REGION_DEFAULT);
    let base_port = base_port.unwrap_or(BASE_PORT_DEFAULT);
    validate_region_names(&regions)?;
    let count = regions.len() * usize::from(nodes);
    if usize::from(base_port) + count > usize::from(u16::MAX) {
        return Err(CliError::Usage(format!(
            "--base-port {base_port} is too high for {count} consecutive ports"
        )));
    }
    Ok(ClusterState::new(dir, regions, nodes, base_port))
}

fn validate_region_names(regions: &[String]) -> Result<(), CliError> {
    for (index, region) in regions.iter().enumerate() {
        let valid = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "_.-".contains(c);
        if region.is_empty() || region.len() > 32 || !region.chars().all(valid) {
            return Err(CliError::Usage(format!(
                "invalid region name {region:?}: use 1 to 32 characters from [a-z0-9_.-]"
            )));
        }
        if regions[..index].contains(region) {
            return Err(CliError::Usage(format!("region {region:?} is listed twice")));
        }
    }
    if regions.is_empty() { Err(CliError::Usage("specify at least one region".into())) } else { Ok(()) }
}

/// Returns the state of an existing cluster, after checking that it matches the requested regions, node count
/// and base port.
fn validate_existing_cluster(
    state: ClusterState,
    dir: &Path,
    shape: &ClusterTopologyArgs,
    base_port: Option<u16>,
) -> Result<ClusterState, CliError> {
    let nodes = state.nodes.len() / state.regions.len().max(1);
    let regions_match = shape.regions.as_ref().is_none_or(|regions| *regions == state.regions);
    let node_count_matches = shape.nodes.is_none_or(|wanted| usize::from(wanted) == nodes);
    let first_address = state.nodes.first().map(|node| node.address.clone()).unwrap_or_default();
    let port_matches = base_port.is_none_or(|port| first_address == format!("127.0.0.1:{port}"));
    if regions_match && node_count_matches && port_matches {
        return Ok(state);
    }
    Err(CliError::Usage(format!(
        "{} already contains a cluster with --regions {} --nodes {nodes} and its first node at {first_address}; omit \
         --regions, --nodes and --base-port to resume it, delete the directory to start over, or choose \
         another directory with --data",
        dir.display(),
        state.regions.join(","),
    )))
}

/// Finds `count` consecutive free ports and returns the first. The ports are below the ephemeral range, so
/// outgoing connections cannot take a node's port while it restarts.
pub fn find_free_base_port(count: usize) -> Result<u16, CliError> {
    let mut rng = host::new_rng();
    for _ in 0..200 {
        let base: u16 = rng.random_range(12_000..30_000);
        let free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
        if (base..).take(count).all(free) {
            return Ok(base);
        }
    }
    Err(CliError::Other(format!("cannot find {count} consecutive free ports between 12000 and 30000")))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn cluster_shape(regions: Option<&[&str]>, nodes: Option<u16>) -> ClusterTopologyArgs {
        let regions = regions.map(|names| names.iter().map(|name| (*name).to_owned()).collect());
        let none = Duration::ZERO;
        ClusterTopologyArgs { regions, nodes, wan: none, wan_jitter: none, wan_bandwidth: None }
    }

    #[test]
    fn node_in_another_region_joins_through_the_link_proxy() {
        let dir = tempfile::tempdir().unwrap();
        let plan =
            LocalClusterSpec::new(dir.path(), &cluster_shape(Some(&["eu", "us"]), Some(1)), None).unwrap();
        let link = BTreeMap::from([("eu-1".to_owned(), "127.0.0.1:9999".to_owned())]);
        let config =
            plan.build_node_config(&plan.cluster_state.nodes[1], &BTreeMap::from([("eu".to_owned(), link)]));
        assert_eq!(config.node.seeds, ["127.0.0.1:9999"]);
        assert!(!config.node.bootstrap);
        assert!(
            plan.build_node_config(&plan.cluster_state.nodes[0], &PeerProxyAddresses::new()).node.bootstrap
        );
    }

    #[test]
    fn existing_directory_keeps_its_cluster_shape() {
        let dir = tempfile::tempdir().unwrap();
        let plan =
            LocalClusterSpec::new(dir.path(), &cluster_shape(Some(&["eu", "us"]), Some(2)), Some(8001))
                .unwrap();
        plan.create_files().unwrap();
        let again = LocalClusterSpec::new(dir.path(), &cluster_shape(None, None), None).unwrap();
        assert_eq!(again.cluster_state, plan.cluster_state);
        let other = LocalClusterSpec::new(dir.path(), &cluster_shape(None, Some(3)), None).unwrap_err();
        assert!(other.to_string().contains("--nodes 2"), "{other}");
    }

    #[test]
    fn rejects_invalid_or_duplicate_region_names() {
        let dir = tempfile::tempdir().unwrap();
        for regions in [&["eu", "eu"][..], &["EU"], &[""]] {
            assert!(
                LocalClusterSpec::new(dir.path(), &cluster_shape(Some(regions), None), None).is_err(),
                "{regions:?}"
            );
        }
    }

    #[test]
    fn node_accepts_the_generated_config_file() {
        let dir = tempfile::tempdir().unwrap();
        let plan =
            LocalClusterSpec::new(dir.path(), &cluster_shape(Some(&["eu", "us"]), Some(1)), None).unwrap();
        plan.create_files().unwrap();
        let link = BTreeMap::from([("eu-1".to_owned(), "127.0.0.1:9999".to_owned())]);
        let routes = BTreeMap::from([("eu".to_owned(), link)]);
        let path = plan.write_node_config(&plan.cluster_state.nodes[1], &routes).unwrap();
        let config = Settings::read(&path).unwrap();
        assert_eq!(config.node.name, "us-1");
        assert!(config.audit.file.as_os_str().is_empty());
    }

    #[test]
    fn access_control_enables_grants_and_audit_log() {
        let dir = tempfile::tempdir().unwrap();
        let mut plan =
            LocalClusterSpec::new(dir.path(), &cluster_shape(Some(&["eu"]), Some(1)), None).unwrap();
        plan.has_access_control = true;
        plan.create_files().unwrap();
        let path = plan.write_node_config(&plan.cluster_state.nodes[0], &PeerProxyAddresses::new()).unwrap();
        let config = Settings::read(&path).unwrap();
        assert!(!config.audit.file.as_os_str().is_empty());
        let grants = fs::read_to_string(&config.access.grants_file).unwrap();
        let grants = sojourn_node::access::Grants::parse(&grants).unwrap();
        assert_eq!(grants.calls_per_second_max("client"), Some(4_000_000_000));
    }
}
