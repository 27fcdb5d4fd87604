//! The `cluster.json` file, which other commands read to find a local cluster.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::dev_ca::{DEV_CLIENT_NAME, TlsDir};
use crate::error::CliError;

/// The name of the state file in the cluster's data directory.
const STATE_FILE_NAME: &str = "cluster.json";

/// The node addresses and file paths that a command needs to connect to a cluster. It contains paths to
/// secrets, but no secrets.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ClusterState {
    /// The cluster ID, which appears in every certificate.
    pub cluster_id: String,
    /// The region names. For a local cluster, they are in the order given on the command line.
    pub regions: Vec<String>,
    /// All nodes, grouped by region in the order of `regions`.
    pub nodes: Vec<NodeEntry>,
    /// The path of the CA certificate.
    pub ca_file: PathBuf,
    /// The path of the client certificate.
    pub cert_file: PathBuf,
    /// The path of the client's private key.
    pub key_file: PathBuf,
    /// The path of the Unix socket on which a running `sojourn up` accepts commands.
    pub control_socket: PathBuf,
    /// The proxies through which every node is reached. Empty if nodes are dialed directly.
    #[serde(skip)]
    pub(super) proxy_addresses: Vec<String>,
    #[serde(skip)]
    pub(super) crl_file: Option<PathBuf>,
    /// The members that must not be asked for the layout, because their certificates are revoked.
    #[serde(skip)]
    pub(super) revoked_nodes: Vec<String>,
}

/// The name, region and address of one node.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct NodeEntry {
    /// The node's name, such as `eu-1`.
    pub name: String,
    /// The node's region, such as `eu`.
    pub region: String,
    /// The node's gRPC address, as `host:port`.
    pub address: String,
}

impl ClusterState {
    /// Reads `cluster.json` in `dir`, or returns `None` if the directory contains no cluster.
    pub fn read_if_exists(dir: &Path) -> Result<Option<Self>, CliError> {
        let path = dir.join(STATE_FILE_NAME);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(CliError::from_file_error("cannot read", &path, error)),
        };
        let Self { cluster_id, regions, nodes, .. } = serde_json::from_str(&text)
            .map_err(|error| CliError::Other(format!("{} is corrupt: {error}", path.display())))?;
        // Ignore the stored paths, which exist for other programs. They are wrong if the directory has been
        // moved or copied.
        Ok(Some(Self::new_in_dir(dir, cluster_id, regions, nodes)))
    }

    /// Reads `cluster.json` in `dir`, and fails if the directory contains no cluster.
    pub fn read(dir: &Path) -> Result<Self, CliError> {
        Self::read_if_exists(dir)?.ok_or_else(|| {
            CliError::ClusterUnreachable(format!(
                "no local cluster found in {}; start one with `sojourn up --data {0}`, or select another \
                 cluster with --data, --context or --endpoints",
                dir.display()
            ))
        })
    }

    /// Atomically writes `cluster.json` to `dir`.
    pub(crate) fn write(&self, dir: &Path) -> Result<(), CliError> {
        let path = dir.join(STATE_FILE_NAME);
        let temp_path = dir.join("cluster.json.new");
        let text = serde_json::to_string_pretty(self).unwrap_or_default();
        fs::write(&temp_path, text)
            .and_then(|()| fs::rename(&temp_path, &path))
            .map_err(|error| CliError::from_file_error("cannot write", &path, error))
    }

    /// Creates the state of a new local cluster in `dir`. Its nodes get consecutive ports starting at
    /// `base_port`.
    pub fn new(dir: &Path, regions: Vec<String>, nodes_per_region: u16, base_port: u16) -> Self {
        let region_and_index_pairs =
            regions.iter().flat_map(|region| (1..=nodes_per_region).map(move |index| (region, index)));
        let nodes = region_and_index_pairs.zip(base_port..).map(|((region, index), port)| NodeEntry {
            name: format!("{region}-{index}"),
            region: region.clone(),
            address: format!("127.0.0.1:{port}"),
        });
        let nodes = nodes.collect();
        Self::new_in_dir(dir, "dev".into(), regions, nodes)
    }

    fn new_in_dir(dir: &Path, cluster_id: String, regions: Vec<String>, nodes: Vec<NodeEntry>) -> Self {
        let tls = TlsDir::new(dir.join("tls"));
        Self {
            cluster_id,
            nodes,
            regions,
            ca_file: tls.ca_path(),
            cert_file: tls.cert_path(DEV_CLIENT_NAME),
            key_file: tls.key_path(DEV_CLIENT_NAME),
            control_socket: dir.join("control.sock"),
            proxy_addresses: Vec::new(),
            crl_file: None,
            revoked_nodes: Vec::new(),
        }
    }

    /// Returns the nodes in `region`.
    pub fn nodes_in_region<'a>(&'a self, region: &'a str) -> impl Iterator<Item = &'a NodeEntry> {
        self.nodes.iter().filter(move |node| node.region == region)
    }

    /// Returns an error that lists the available regions if `region` is not one of them.
    pub fn ensure_region_exists(&self, region: &str) -> Result<(), CliError> {
        if self.regions.iter().any(|known| known == region) {
            return Ok(());
        }
        Err(CliError::Usage(format!(
            "unknown region {region:?}; available regions: {}",
            self.regions.join(", ")
        )))
    }

    /// Returns the node named `name`, or an error that lists the available nodes.
    pub fn find_node(&self, name: &str) -> Result<&NodeEntry, CliError> {
        self.nodes.iter().find(|node| node.name == name).ok_or_else(|| {
            let names: Vec<&str> = self.nodes.iter().map(|node| node.name.as_str()).collect();
            CliError::Usage(format!("unknown node {name:?}; available nodes: {}", names.join(", ")))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_nodes_per_region_and_assigns_consecutive_ports() {
        let state = ClusterState::new(Path::new("/x"), vec!["eu".into(), "us".into()], 2, 7001);
        let shown: Vec<String> =
            state.nodes.iter().map(|node| format!("{} {}", node.name, node.address)).collect();
        let expected =
            ["eu-1 127.0.0.1:7001", "eu-2 127.0.0.1:7002", "us-1 127.0.0.1:7003", "us-2 127.0.0.1:7004"];
        assert_eq!(shown, expected);
    }

    #[test]
    fn state_file_round_trips_and_missing_file_is_explained() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(ClusterState::read_if_exists(dir.path()).unwrap(), None);
        assert!(ClusterState::read(dir.path()).unwrap_err().to_string().contains("sojourn up"));
        let state = ClusterState::new(dir.path(), vec!["eu".into()], 3, 7001);
        state.write(dir.path()).unwrap();
        assert_eq!(ClusterState::read(dir.path()).unwrap(), state);
    }

    #[test]
    fn unknown_node_or_region_error_lists_valid_names() {
        let state = ClusterState::new(Path::new("/x"), vec!["eu".into()], 2, 7001);
        assert!(state.find_node("eu-9").unwrap_err().to_string().contains("eu-1, eu-2"));
        assert!(state.ensure_region_exists("mars").unwrap_err().to_string().contains("eu"));
    }
}
