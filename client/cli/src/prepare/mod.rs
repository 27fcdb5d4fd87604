//! The `sojourn prepare` command, which generates the configuration, certificates and keys for a self-hosted
//! cluster.

mod files;
mod node_config;
mod options;

use std::fs;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::json;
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
        Ok(Self { name: name.to_owned(), region: region.to_owned(), address, redis_port: None })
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

    /// Adds `nodes`, and returns them with their Redis ports assigned.
    fn add_nodes(&mut self, nodes: &[NodeSpec], options: &NodeOptions) -> Result<Vec<NodeSpec>, String> {
        let first_added = self.nodes.len();
        for node in nodes {
            if let Some(existing) = self.nodes.iter().find(|existing| existing.name == node.name) {
                return Err(format!("node {} already exists, at {}", existing.name, existing.address));
            }
            self.nodes.push(node.clone());
        }
        if let Some(first_port) = options.first_redis_port() {
            for index in first_added..self.nodes.len() {
                let port = self.free_port(&self.nodes[index], first_port, options)?;
                self.nodes[index].redis_port = Some(port);
            }
        }
        Ok(self.nodes[first_added..].to_vec())
    }

    /// Returns the lowest port from `first_port` upward that no node uses on the host of `node`.
    fn free_port(&self, node: &NodeSpec, first_port: u16, options: &NodeOptions) -> Result<u16, String> {
        let neighbors = self.nodes.iter().filter(|other| other.shares_host_with(node));
        let mut used: Vec<_> =
            neighbors.flat_map(|other| [port_of(&other.address), other.redis_port]).collect();
        used.push(port_of(options.operations_listen()));
        (first_port..=u16::MAX).find(|port| !used.contains(&Some(*port))).ok_or_else(|| {
            format!("no Redis port is free for node {}; lower the port in --redis-listen", node.name)
        })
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
    let cluster_dir = ClusterFilesOutputDir::new(&args.dir);
    let existing = cluster_dir.read_cluster_spec()?;
    let defaults =
        existing.as_ref().map_or_else(NodeOptions::for_new_cluster, |cluster| cluster.options.clone());
    let options = defaults.with_arguments(args).map_err(CliError::Usage)?;
    if nodes.is_empty() && !(args.renew && existing.is_some()) {
        let message = if existing.is_some() {
            "specify a node to add, or use --renew"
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
    let added = cluster.add_nodes(&nodes, &options).map_err(CliError::Usage)?;
    cluster_dir.write_cluster_files(&cluster, &added, &options, args)?;

    let dir = args.dir.display();
    let written = if args.renew { &cluster.nodes } else { &added };
    for node in written {
        let name = &node.name;
        let host = node.host();
        if added.contains(node) {
            let redis =
                node.redis_port.map_or("no Redis port".to_owned(), |port| format!("Redis port {port}"));
            output.print_line(format!("Copy {dir}/nodes/{name} to /etc/sojourn on {host} ({redis})"));
        } else {
            let action = if cluster_dir.uses_systemd_credentials(node) { "restart" } else { "reload" };
            output.print_line(format!(
                "Copy {dir}/nodes/{name}/tls to /etc/sojourn/tls on {host}, and {action} sojournd"
            ));
        }
    }
    let has_redis = added.iter().any(|node| node.redis_port.is_some());
    let files = if has_redis { "Redis password and the certificates" } else { "client certificate" };
    output.print_line(format!("Give your applications the {files} in {dir}/clients/application"));
    if is_new {
        output.print_line("");
        output.print_line("Then start sojournd on each machine, in any order, and run:");
        output.print_line(format!(
            "  sojourn context add {id} --ca {dir}/clients/operator/ca.pem --cert {dir}/clients/operator/client.pem \
             --key {dir}/clients/operator/client.key --endpoints {endpoints}",
            id = cluster.cluster_id,
            endpoints = cluster.seed_addresses().join(","),
        ));
        output.print_line("  sojourn status");
    }
    output.print_json(&json!({ "cluster_id": cluster.cluster_id, "nodes": written }));
    Ok(())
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
