//! Arguments of `sojourn prepare`.

use std::path::PathBuf;

use clap::Args;

/// The arguments of `sojourn prepare`, which generates the configuration, keys and certificates for a
/// cluster.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Examples:
  sojourn prepare prod --http eu/eu-1=eu-1.example us/us-1=us-1.example ap/ap-1=ap-1.example
  sojourn prepare prod eu/eu-4=10.1.0.4   # add a node
  sojourn prepare prod --http             # add the HTTP port to an existing cluster
  sojourn prepare prod --renew            # renew all certificates for another year
  sojourn prepare prod --renew --certificate-name sessions.example   # add a load balancer's name

The first node of a new cluster is its bootstrap node. Nodes use port 7001 unless you give a
port. They serve Redis clients on port 6379, with TLS and a generated password. With --http,
they serve JSON and gRPC on port 7301, with TLS and a generated API key. Further nodes on the
same host get the next free Redis, HTTP and operations ports.

Nodes that you add later use the options that the cluster was created with, unless you
override them. The configuration of an existing node is never changed.

Copy DIR/nodes/NAME to /etc/sojourn on that node's machine. DIR/clients has the client
certificates, the Redis password and the API key. Keep DIR/authority secret: it contains the
CA key and the cluster key, so anyone who can read it can access the cluster.")]
pub(crate) struct PrepareClusterFilesArgs {
    /// Output directory; its name becomes the cluster ID of a new cluster.
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// Nodes to add, each as `REGION/NAME=HOST` or `REGION/NAME=HOST:PORT`.
    #[arg(value_name = "NODE")]
    pub(crate) nodes: Vec<String>,
    /// Issue a certificate for an additional client, such as a forwarder; repeatable.
    #[arg(long = "client", value_name = "NAME")]
    pub(crate) clients: Vec<String>,
    /// Issue new certificates for all existing nodes and clients, and keep the old ones in DIR/replaced.
    #[arg(long)]
    pub(crate) renew: bool,
    /// Validity period of node and client certificates, in days.
    #[arg(long, value_name = "COUNT", default_value_t = 365, value_parser = clap::value_parser!(u16).range(1..=3650))]
    pub(crate) days: u16,
    /// Additional DNS name or IP address for all node certificates, such as a load balancer's; repeatable.
    #[arg(long = "certificate-name", value_name = "NAME")]
    pub(crate) certificate_names: Vec<String>,
    /// Listen address for the console and metrics (127.0.0.1:7081 by default); on a private network,
    /// 0.0.0.0:7081 allows remote scraping.
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) operations_listen: Option<String>,
    /// Listen address for Redis clients (port 6379 on all interfaces by default).
    #[arg(long, value_name = "ADDRESS", requires = "nodes")]
    pub(crate) redis_listen: Option<String>,
    /// Serve Redis clients with a password but without TLS, for a service mesh or a private network.
    #[arg(long, requires = "nodes")]
    pub(crate) redis_plaintext: bool,
    /// Do not serve Redis clients.
    #[arg(long, requires = "nodes", conflicts_with_all = ["redis_listen", "redis_plaintext"])]
    pub(crate) no_redis: bool,
    #[command(flatten)]
    pub(crate) http: PrepareHttpArgs,
    /// TOML file with settings to add to each new node's configuration, such as gateways and OIDC providers.
    #[arg(long, value_name = "FILE", requires = "nodes")]
    pub(crate) extra_config: Option<PathBuf>,
    /// Accepted for existing scripts. Nodes now read their files from /etc/sojourn with and without systemd.
    #[arg(long = "without-systemd", hide = true)]
    _without_systemd: bool,
}

#[derive(Args, Clone, Debug)]
pub(crate) struct PrepareHttpArgs {
    /// Serve the HTTP port on all nodes, and generate a first API key.
    #[arg(long = "http")]
    is_enabled: bool,
    /// Listen address of the HTTP port (port 7301 on all interfaces by default); implies --http.
    #[arg(long = "http-listen", value_name = "ADDRESS")]
    pub(crate) listen: Option<String>,
}

impl PrepareHttpArgs {
    pub(crate) fn is_requested(&self) -> bool {
        self.is_enabled || self.listen.is_some()
    }
}
