//! The `sojourn prepare` command, which generates the configuration, certificates and keys for a self-hosted
//! cluster.

mod api_key;
mod files;
mod instructions;
mod node_config;
mod options;

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sojourn_net::{check_address, split_address};
use sojourn_node::security::identity::is_valid_name;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use self::files::ClusterFilesOutputDir;
use self::options::{NodeOptions, check_certificate_name, port_of};
use super::args::PrepareClusterFilesArgs;

/// The port that a node listens on if its address does not include one.
const NODE_PORT_DEFAULT: u16 = 7001;

/// The maximum number of seed addresses in a generated configuration. The list is short because the node that
/// bootstraps a new cluster must first get a response from a majority of the other seeds.
const SEED_ADDRESSES_MAX: usize = 5;

/// The ID and nodes of a cluster that `sojourn prepare` generates, as stored in `cluster.toml`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct ClusterSpec {
    cluster_id: String,
    /// The DNS names and IP addresses that every node certificate lists in addition to the node's own host.
    #[serde(default)]
    certificate_names: Vec<String>,
    /// The clients that have a certificate in addition to the standard ones.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    clients: BTreeSet<String>,
    /// The options that the cluster was created with, which are the defaults for added nodes.
    #[serde(default)]
    options: NodeOptions,
    nodes: Vec<NodeSpec>,
}

/// The name, region and address of one node in a cluster that `sojourn prepare` generates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct NodeSpec {
    name: String,
    region: String,
    /// The `host:port` at which peers and clients reach the node.
    address: String,
    /// `None` if the node's generated configuration does not enable the Redis port.
    #[serde(skip_serializing_if = "Option::is_none")]
    redis_port: Option<u16>,
    /// `None` if no settings for the HTTP port were generated.
    #[serde(skip_serializing_if = "Option::is_none")]
    http_port: Option<u16>,
    /// `None` if the node has the port of `--operations-listen`.
    #[serde(skip_serializing_if = "Option::is_none")]
    operations_port: Option<u16>,
}

/// The nodes that one run generates settings for.
#[derive(Debug)]
struct Changes {
    added: Vec<NodeSpec>,
    /// The existing nodes that get an HTTP port.
    http_enabled: Vec<NodeSpec>,
}

impl NodeSpec {
    fn parse(text: &str) -> Result<Self, String> {
        let invalid_node =
            || format!("invalid node {text:?}: expected REGION/NAME=HOST, for example eu/eu-1=eu-1.example");
        let (identity, host) = text.split_once('=').ok_or_else(invalid_node)?;
        let (region, name) = identity.split_once('/').ok_or_else(invalid_node)?;
        if !is_valid_name(region) || !is_valid_name(name) {
            return Err(format!("invalid name in {identity:?}: use 1 to 64 characters from [a-z0-9_.-]"));
        }
        let has_port = split_address(host).is_some();
        let address = if has_port { host.to_owned() } else { format!("{host}:{NODE_PORT_DEFAULT}") };
        check_address(&address).map_err(|allowed| format!("invalid host {host:?}; allowed: {allowed}"))?;
        Ok(Self {
            name: name.to_owned(),
            region: region.to_owned(),
            address,
            redis_port: None,
            http_port: None,
            operations_port: None,
        })
    }

    fn directory(&self, cluster_dir: &Path) -> PathBuf {
        cluster_dir.join("nodes").join(&self.name)
    }

    fn host(&self) -> &str {
        split_address(&self.address).map_or(&self.address, |(host, _)| host)
    }

    fn shares_host_with(&self, other: &Self) -> bool {
        let is_loopback =
            |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        self.host().eq_ignore_ascii_case(other.host())
            || is_loopback(self.host()) && is_loopback(other.host())
    }
}

impl ClusterSpec {
    /// Returns up to `SEED_ADDRESSES_MAX` addresses that a starting node can contact to join the cluster. The
    /// list starts with one node from each region. A joining node needs to reach only one address.
    fn seed_addresses(&self) -> Vec<&str> {
        let is_first =
            |index: usize| self.nodes[..index].iter().all(|node| node.region != self.nodes[index].region);
        let (first, others): (Vec<usize>, Vec<usize>) =
            (0..self.nodes.len()).partition(|index| is_first(*index));
        first
            .into_iter()
            .chain(others)
            .take(SEED_ADDRESSES_MAX)
            .map(|index| self.nodes[index].address.as_str())
            .collect()
    }

    /// Adds `nodes`, and assigns their ports. If `options` enable HTTP, every node gets a port for it.
    fn add_nodes(&mut self, nodes: &[NodeSpec], options: &NodeOptions) -> Result<Changes, String> {
        let first_added = self.nodes.len();
        for node in nodes {
            if let Some(existing) = self.nodes.iter().find(|existing| existing.name == node.name) {
                return Err(format!("node {} already exists, at {}", existing.name, existing.address));
            }
            self.nodes.push(node.clone());
        }
        for index in first_added..self.nodes.len() {
            if let Some(first_port) = port_of(options.operations_listen()).filter(|port| *port != 0)
                && self.nodes[..index].iter().any(|other| other.shares_host_with(&self.nodes[index]))
            {
                let port = self.free_port(&self.nodes[index], first_port, "--operations-listen", options)?;
                self.nodes[index].operations_port = Some(port);
            }
        }
        if let Some(first_port) = options.first_redis_port() {
            for index in first_added..self.nodes.len() {
                let port = self.free_port(&self.nodes[index], first_port, "--redis-listen", options)?;
                self.nodes[index].redis_port = Some(port);
            }
        }
        let mut http_enabled = Vec::new();
        if let Some(first_port) = options.first_http_port() {
            for index in 0..self.nodes.len() {
                if self.nodes[index].http_port.is_some() {
                    continue;
                }
                let port = self.free_port(&self.nodes[index], first_port, "--http-listen", options)?;
                self.nodes[index].http_port = Some(port);
                if index < first_added {
                    http_enabled.push(self.nodes[index].clone());
                }
            }
        }
        Ok(Changes { added: self.nodes[first_added..].to_vec(), http_enabled })
    }

    /// Returns the lowest port from `first_port` upward that no node uses on the host of `node`.
    fn free_port(
        &self,
        node: &NodeSpec,
        first_port: u16,
        flag: &str,
        options: &NodeOptions,
    ) -> Result<u16, String> {
        let neighbors = self.nodes.iter().filter(|other| other.shares_host_with(node));
        let mut used: Vec<_> = neighbors
            .flat_map(|other| {
                [port_of(&other.address), other.redis_port, other.http_port, other.operations_port]
            })
            .collect();
        used.push(port_of(options.operations_listen()));
        (first_port..=u16::MAX)
            .find(|port| !used.contains(&Some(*port)))
            .ok_or_else(|| format!("no port is free for node {}; lower the port in {flag}", node.name))
    }
}

/// Generates the cluster's files, and prints instructions for installing them.
pub(crate) fn run(args: &PrepareClusterFilesArgs, output: &Output) -> Result<(), CliError> {
    let nodes: Vec<NodeSpec> = args
        .nodes
        .iter()
        .map(|text| NodeSpec::parse(text))
        .collect::<Result<_, _>>()
        .map_err(CliError::Usage)?;
    args.certificate_names
        .iter()
        .try_for_each(|name| check_certificate_name(name))
        .map_err(CliError::Usage)?;
    args.clients.iter().try_for_each(|name| check_client_name(name))?;
    let cluster_dir = ClusterFilesOutputDir::new(&args.dir);
    let existing = cluster_dir.read_cluster_spec()?;
    let defaults =
        existing.as_ref().map_or_else(NodeOptions::for_new_cluster, |cluster| cluster.options.clone());
    let options = defaults.with_arguments(args)?;
    let changes_existing_cluster = args.renew || args.http.is_requested() || !args.clients.is_empty();
    if nodes.is_empty() && !(changes_existing_cluster && existing.is_some()) {
        let message = if existing.is_some() {
            "specify a node to add, or use --renew, --http or --client"
        } else {
            "specify the cluster's nodes, each as REGION/NAME=HOST"
        };
        return Err(CliError::Usage(message.to_owned()));
    }
    let is_new = existing.is_none();
    let mut cluster = match existing {
        Some(cluster) => cluster,
        None => ClusterSpec {
            cluster_id: cluster_id_from_dir(args)?,
            options: options.clone(),
            ..ClusterSpec::default()
        },
    };
    for name in &args.certificate_names {
        if cluster.certificate_names.contains(name) {
            continue;
        }
        if !is_new && !args.renew {
            return Err(CliError::Usage(format!(
                "to add {name} to the certificates of all nodes, also pass --renew"
            )));
        }
        cluster.certificate_names.push(name.clone());
    }
    cluster.clients.extend(args.clients.iter().cloned());
    if cluster.options.http.is_none() {
        cluster.options.http.clone_from(&options.http);
    } else if nodes.is_empty() && cluster.options.http != options.http {
        let message = "the HTTP port is already enabled; change http.listen in each node's sojournd.toml";
        return Err(CliError::Usage(message.to_owned()));
    }
    let changes = cluster.add_nodes(&nodes, &options).map_err(CliError::Usage)?;
    cluster_dir.write_cluster_files(&cluster, &changes, &options, args)?;
    instructions::print(&cluster, &changes, args, output);
    Ok(())
}

/// The name also becomes a directory name, so it must not start with a dot.
fn check_client_name(name: &str) -> Result<(), CliError> {
    if is_valid_name(name) && !name.starts_with('.') {
        return Ok(());
    }
    Err(CliError::Usage(format!(
        "invalid client name {name:?}: use 1 to 64 characters from [a-z0-9_.-], without a leading dot"
    )))
}

/// Derives the cluster ID from the name of the output directory, creating the directory if necessary.
fn cluster_id_from_dir(args: &PrepareClusterFilesArgs) -> Result<String, CliError> {
    fs::create_dir_all(&args.dir)
        .map_err(|error| CliError::from_file_error("cannot create directory", &args.dir, error))?;
    // Resolve the path, so that an argument such as `.` yields the directory's real name.
    let dir = args
        .dir
        .canonicalize()
        .map_err(|error| CliError::from_file_error("cannot open", &args.dir, error))?;
    let name = dir.file_name().and_then(|name| name.to_str()).filter(|name| is_valid_name(name));
    name.map(str::to_owned).ok_or_else(|| {
        let message =
            "the directory name becomes the cluster ID, so it must be 1 to 64 characters from [a-z0-9_.-]";
        CliError::Usage(message.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(text: &str) -> NodeSpec {
        NodeSpec::parse(text).unwrap()
    }

    #[test]
    fn parses_node_specs_and_rejects_invalid_ones() {
        assert_eq!(node("eu/eu-1=eu-1.example").address, "eu-1.example:7001");
        assert_eq!(node("eu/eu-1=10.0.0.1:9000").address, "10.0.0.1:9000");
        assert_eq!(
            (node("eu/eu-1=[::1]").address.as_str(), node("eu/eu-1=[::1]").host()),
            ("[::1]:7001", "::1")
        );
        for wrong in
            ["eu-1", "eu/eu-1", "eu-1=host", "EU/eu-1=host", "eu/eu-1=", "eu/eu-1=::1", "eu/eu-1=a b"]
        {
            NodeSpec::parse(wrong).unwrap_err();
        }
    }

    #[test]
    fn seeds_cover_every_region_and_duplicate_names_are_rejected() {
        let mut cluster = ClusterSpec::default();
        let nodes = ["eu/a=a", "eu/b=b", "us/c=c", "ap/d=d", "ap/e=e", "ap/f=f"].map(node);
        cluster.add_nodes(&nodes, &NodeOptions::default()).unwrap();
        assert_eq!(cluster.seed_addresses(), ["a:7001", "c:7001", "d:7001", "b:7001", "e:7001"]);
        cluster.add_nodes(&nodes[..1], &NodeOptions::default()).unwrap_err();
    }
}
