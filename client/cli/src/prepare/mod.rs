//! The `sojourn prepare` command, which generates the configuration, certificates and keys for a self-hosted
//! cluster.

mod files;

use std::fs;

use serde::{Deserialize, Serialize};
use serde_json::json;
use sojourn_net::{check_address, split_address};
use sojourn_node::security::identity::is_valid_name;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use self::files::ClusterFilesOutputDir;
use super::args::PrepareClusterFilesArgs;

/// The port that a node listens on if its address does not include one.
const NODE_PORT_DEFAULT: u16 = 7001;

/// The maximum number of seed addresses in a generated configuration. The list is short because the node that
/// bootstraps a new cluster must first get a response from a majority of the other seeds.
const SEED_ADDRESSES_MAX: usize = 5;

/// The ID and nodes of a cluster that `sojourn prepare` generates, as stored in `cluster.toml`.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct ClusterSpec {
    cluster_id: String,
    nodes: Vec<NodeSpec>,
}

/// The name, region and address of one node in a cluster that `sojourn prepare` generates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct NodeSpec {
    name: String,
    region: String,
    /// The `host:port` at which peers and clients reach the node.
    address: String,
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
        Ok(Self { name: name.to_owned(), region: region.to_owned(), address })
    }

    fn host(&self) -> &str {
        split_address(&self.address).map_or(&self.address, |(host, _)| host)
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

    fn add_nodes(&mut self, nodes: &[NodeSpec]) -> Result<(), String> {
        for node in nodes {
            if let Some(existing) = self.nodes.iter().find(|existing| existing.name == node.name) {
                return Err(format!("node {} already exists, at {}", existing.name, existing.address));
            }
            self.nodes.push(node.clone());
        }
        Ok(())
    }
}

/// Generates the cluster's files, and prints instructions for installing them.
pub(crate) fn run(args: &PrepareClusterFilesArgs, output: &Output) -> Result<(), CliError> {
    check_address(&args.operations_listen).map_err(|allowed| {
        CliError::Usage(format!("invalid --operations-listen address; allowed: {allowed}"))
    })?;
    let added: Vec<NodeSpec> = args
        .nodes
        .iter()
        .map(|text| NodeSpec::parse(text))
        .collect::<Result<_, _>>()
        .map_err(CliError::Usage)?;
    let cluster_dir = ClusterFilesOutputDir::new(&args.dir);
    let existing = cluster_dir.read_cluster_spec()?;
    if added.is_empty() && !(args.renew && existing.is_some()) {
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
        None => ClusterSpec { cluster_id: cluster_id_from_dir(args)?, nodes: Vec::new() },
    };
    cluster.add_nodes(&added).map_err(CliError::Usage)?;
    cluster_dir.write_cluster_files(&cluster, &added, args)?;

    let dir = args.dir.display();
    let written = if args.renew { &cluster.nodes } else { &added };
    for node in written {
        output.print_line(format!("Copy {dir}/nodes/{} to /etc/sojourn on {}", node.name, node.host()));
    }
    output.print_line(format!("Give your applications the client certificate in {dir}/clients/application"));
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
        let mut cluster = ClusterSpec { cluster_id: "prod".into(), nodes: Vec::new() };
        let nodes = ["eu/a=a", "eu/b=b", "us/c=c", "ap/d=d", "ap/e=e", "ap/f=f"].map(node);
        cluster.add_nodes(&nodes).unwrap();
        assert_eq!(cluster.seed_addresses(), ["a:7001", "c:7001", "d:7001", "b:7001", "e:7001"]);
        cluster.add_nodes(&nodes[..1]).unwrap_err();
    }
}
