//! Arguments of `sojourn prepare`.

use std::path::PathBuf;

use clap::Args;

/// The arguments of `sojourn prepare`, which generates the configuration, keys and certificates for a
/// cluster.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  sojourn prepare prod eu/eu-1=eu-1.example us/us-1=us-1.example ap/ap-1=ap-1.example
  sojourn prepare prod eu/eu-4=10.1.0.4   # add a node
  sojourn prepare prod --renew            # renew all certificates for another year

The first node of a new cluster is its bootstrap node. Nodes use port 7001 unless you give a
port.

Copy DIR/nodes/NAME to /etc/sojourn on that node's machine. DIR/clients has the client
certificates for applications and operators. Keep DIR/authority secret: it contains the CA key
and the cluster key, so anyone who can read it can access the cluster.")]
pub(crate) struct PrepareClusterFilesArgs {
    /// Output directory; its name becomes the cluster ID of a new cluster.
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// Nodes to add, each as `REGION/NAME=HOST` or `REGION/NAME=HOST:PORT`.
    #[arg(value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
    /// Issue new certificates for all existing nodes and clients.
    #[arg(long)]
    pub(crate) renew: bool,
    /// Validity period of node and client certificates, in days.
    #[arg(long, value_name = "COUNT", default_value_t = 365, value_parser = clap::value_parser!(u16).range(1..=3650))]
    pub(crate) days: u16,
    /// Listen address for the console and metrics; on a private network, 0.0.0.0:7081 allows remote scraping.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:7081")]
    pub(crate) operations_listen: String,
    /// Configure nodes to read keys and certificates from /etc/sojourn, not from systemd credentials.
    #[arg(long)]
    pub(crate) without_systemd: bool,
}
