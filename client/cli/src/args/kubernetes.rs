//! Arguments of the `sojourn kubernetes` commands, which the Helm chart runs in its pods.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, Subcommand};
use sojourn_files::quantity::parse_duration;

/// The variable with the controller's address. It is set only in pods that have no client certificate.
pub(crate) const CONTROLLER_VARIABLE: &str = "SOJOURN_CONTROLLER";

/// The subcommands of `sojourn kubernetes`.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Example:
  sojourn kubernetes post-start --pod sojourn-eu-0 --volume /var/lib/sojourn

The Helm chart runs these commands for you. They reach the Kubernetes API with the pod's service
account, so they work only inside a pod.")]
pub(crate) enum KubernetesCommand {
    /// Create missing keys and passwords, and issue or renew certificates.
    Secrets(Box<SecretsArgs>),
    /// Give each pod its own certificate, and perform its scale-in or set its grant.
    Controller(ControllerArgs),
    /// Copy this pod's node certificate from the controller.
    FetchCertificate(FetchCertificateArgs),
    /// Have the controller set the grant of this pod's forwarder.
    RequestGrant(RequestGrantArgs),
    /// Write a pod's configuration file before its node starts.
    Configure(ConfigurePodArgs),
    /// Return the pod's node to service if a scale-in was interrupted.
    #[command(after_help = "\
Example:
  sojourn kubernetes post-start --pod sojourn-eu-3 --volume /var/lib/sojourn")]
    PostStart(HookArgs),
    /// Drain and remove the pod's node if its StatefulSet was scaled in.
    PreStop(PreStopArgs),
    /// Check that a Redis address accepts a password and serves commands.
    CheckRedis(CheckRedisArgs),
    /// Check that an address serves the HTTP API with a trusted certificate.
    CheckHttp(CheckHttpArgs),
    /// Wait up to 10 minutes until a region's nodes are ready.
    Wait(WaitForRegionArgs),
    /// Do nothing until stopped, so that `kubectl exec` can use this pod's certificate.
    #[command(after_help = "Example:\n  sojourn kubernetes idle")]
    Idle,
}

/// The arguments of `sojourn kubernetes secrets`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "\
Example:
  sojourn kubernetes secrets sojourn --cluster-id prod --region eu --redis-url rediss://sojourn:6379

The command is idempotent. It renews a certificate after half of its lifetime. It never replaces
a key, and it fails if a key is missing while the region has data volumes.")]
pub(crate) struct SecretsArgs {
    /// Name of the installation, which is the prefix of its Secrets and pods.
    pub(crate) name: String,
    /// Name of the Sojourn cluster.
    #[arg(long, value_name = "NAME")]
    pub(crate) cluster_id: String,
    /// Name of this region.
    #[arg(long, value_name = "NAME")]
    pub(crate) region: String,
    /// Number of pods to issue certificates for.
    #[arg(long, value_name = "COUNT", default_value_t = 12, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub(crate) replicas_max: u32,
    /// Add POD.DOMAIN to each node certificate; repeatable.
    #[arg(long = "pod-domain", value_name = "DOMAIN")]
    pub(crate) pod_domains: Vec<String>,
    /// Add this DNS name or IP address to all node certificates; repeatable.
    #[arg(long = "host", value_name = "HOST")]
    pub(crate) hosts: Vec<String>,
    /// Write an application's credentials to this Secret; repeatable.
    #[arg(long = "client", value_name = "NAME=NAMESPACE/SECRET")]
    pub(crate) clients: Vec<ClientSecret>,
    /// Write only a client's certificate to this Secret; repeatable.
    #[arg(long = "certificate", value_name = "NAME=NAMESPACE/SECRET")]
    pub(crate) certificates: Vec<ClientSecret>,
    /// Redis URL for applications, without a password.
    #[arg(long, value_name = "URL")]
    pub(crate) redis_url: String,
    /// Write a join Secret for this other region; repeatable.
    #[arg(long = "other-region", value_name = "NAME")]
    pub(crate) other_regions: Vec<String>,
    /// Lifetime of node and client certificates, in days.
    #[arg(long, default_value_t = 90, value_parser = clap::value_parser!(u16).range(7..=825))]
    pub(crate) days: u16,
    /// Reissue all node and client certificates whenever this text changes.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub(crate) renewal_id: String,
    /// Take the shared keys and the CA from this join Secret.
    #[arg(long, value_name = "SECRET")]
    pub(crate) join_secret: Option<String>,
    /// Use the CA in this Secret instead of generating one.
    #[arg(long, value_name = "SECRET")]
    pub(crate) ca_secret: Option<String>,
    /// Use the keys in this Secret instead of generating them.
    #[arg(long, value_name = "SECRET")]
    pub(crate) keys_secret: Option<String>,
    /// Use the passwords in this Secret instead of generating them.
    #[arg(long, value_name = "SECRET")]
    pub(crate) passwords_secret: Option<String>,
    /// Issue no certificates, because another tool such as cert-manager does.
    #[arg(long, conflicts_with = "ca_secret")]
    pub(crate) no_certificates: bool,
    /// Generate API keys, and give applications this URL of the HTTP port.
    #[arg(long, value_name = "URL")]
    pub(crate) http_url: Option<String>,
    /// Issue a server certificate for the controller, with this DNS name.
    #[arg(long, value_name = "HOST")]
    pub(crate) controller_host: Option<String>,
    /// Fail instead of generating keys, because a backup will be restored.
    #[arg(long)]
    pub(crate) restoring: bool,
    // The chart passes the remaining options as variables, which the image of an earlier release ignores.
    /// First validate settings.json and grants.toml in this directory.
    #[arg(long, env = "SOJOURN_VALIDATE", value_name = "DIR")]
    pub(crate) validate: Option<PathBuf>,
    /// Keep the replica count if a later manifest omits it.
    #[arg(long, env = "SOJOURN_PRESERVE_REPLICAS")]
    pub(crate) preserve_replicas: bool,
    /// Raise the replica count to this minimum of the autoscaler.
    #[arg(long, env = "SOJOURN_AUTOSCALING_MIN", value_name = "COUNT", requires = "preserve_replicas")]
    pub(crate) autoscaling_min: Option<u64>,
}

/// An application's client name, and the Secret that receives its credentials.
#[derive(Clone, Debug)]
pub(crate) struct ClientSecret {
    pub(crate) client: String,
    pub(crate) namespace: String,
    pub(crate) secret: String,
}

impl FromStr for ClientSecret {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected NAME=NAMESPACE/SECRET";
        let (client, location) = text.split_once('=').ok_or(EXPECTED)?;
        let (namespace, secret) = location.split_once('/').ok_or(EXPECTED)?;
        if [client, namespace, secret].contains(&"") {
            return Err(EXPECTED);
        }
        Ok(Self { client: client.to_owned(), namespace: namespace.to_owned(), secret: secret.to_owned() })
    }
}

/// The options that identify the pod in which a command runs.
#[derive(Args, Debug)]
pub(crate) struct PodArgs {
    /// Name of this pod, which is also the name of its Sojourn node.
    #[arg(long, env = "SOJOURN_POD", value_name = "NAME")]
    pub(crate) pod: String,
    /// Mount point of the pod's data volume.
    #[arg(long, value_name = "DIR")]
    pub(crate) volume: PathBuf,
}

/// The options that both lifecycle hooks share.
#[derive(Args, Debug)]
pub(crate) struct HookArgs {
    #[command(flatten)]
    pub(crate) pod: PodArgs,
    #[command(flatten)]
    pub(crate) connection: ControllerConnectionArgs,
}

/// The options with which a pod reaches the controller.
#[derive(Args, Debug)]
pub(crate) struct ControllerConnectionArgs {
    /// Address of the controller.
    #[arg(long, env = CONTROLLER_VARIABLE, value_name = "HOST:PORT", requires = "controller_ca")]
    pub(crate) controller: Option<String>,
    /// CA certificate of the controller.
    #[arg(long, env = "SOJOURN_CONTROLLER_CA", value_name = "FILE")]
    pub(crate) controller_ca: Option<PathBuf>,
}

/// The arguments of `sojourn kubernetes controller`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  sojourn kubernetes controller sojourn --region eu --tls /run/tls --certificates /run/certificates")]
pub(crate) struct ControllerArgs {
    /// Name of the installation, which is also that of the nodes' service account.
    pub(crate) name: String,
    /// Name of this region.
    #[arg(long, value_name = "NAME")]
    pub(crate) region: String,
    /// Address to listen on.
    #[arg(long, value_name = "ADDRESS", default_value = "0.0.0.0:7443")]
    pub(crate) listen: SocketAddr,
    /// Directory that contains the controller's tls.crt and tls.key.
    #[arg(long, value_name = "DIR")]
    pub(crate) tls: PathBuf,
    /// Directory that contains POD.crt, POD.key and ca.crt.
    #[arg(long, value_name = "DIR")]
    pub(crate) certificates: PathBuf,
    /// Let this pod request the watch role for its client; repeatable.
    #[arg(long = "forwarder", value_name = "POD=CLIENT:NAMESPACE")]
    pub(crate) forwarders: Vec<ForwarderPod>,
}

/// A forwarder's pod, its client name, and the Sojourn namespace that it watches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ForwarderPod {
    pub(crate) pod: String,
    pub(crate) client: String,
    pub(crate) namespace: String,
}

impl FromStr for ForwarderPod {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected POD=CLIENT:NAMESPACE";
        let (pod, grant) = text.split_once('=').ok_or(EXPECTED)?;
        let (client, namespace) = grant.split_once(':').ok_or(EXPECTED)?;
        Ok(Self { pod: pod.to_owned(), client: client.to_owned(), namespace: namespace.to_owned() })
    }
}

/// The arguments of `sojourn kubernetes fetch-certificate`.
#[derive(Args, Debug)]
#[command(
    after_help = "Example:\n  sojourn kubernetes fetch-certificate /run/certificates --pod sojourn-eu-0 --every 30s"
)]
pub(crate) struct FetchCertificateArgs {
    /// Directory to write POD.crt, POD.key and ca.crt to.
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
    /// Name of this pod, which is also the name of its Sojourn node.
    #[arg(long, env = "SOJOURN_POD", value_name = "NAME")]
    pub(crate) pod: String,
    /// Keep running, and check for a renewal at this interval.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) every: Option<Duration>,
    #[command(flatten)]
    pub(crate) connection: ControllerConnectionArgs,
}

/// The arguments of `sojourn kubernetes request-grant`.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  sojourn kubernetes request-grant --namespace shop")]
pub(crate) struct RequestGrantArgs {
    /// Sojourn namespace that the forwarder watches.
    #[arg(long, value_name = "NAME")]
    pub(crate) namespace: String,
    #[command(flatten)]
    pub(crate) connection: ControllerConnectionArgs,
}

/// The arguments of `sojourn kubernetes configure`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  sojourn kubernetes configure in.json out.toml --pod eu-0 --volume /data --certificates /tls

The command adds the node's name, zone, data directory and certificate to the shared settings.")]
pub(crate) struct ConfigurePodArgs {
    /// Settings that all pods share, as JSON.
    #[arg(value_name = "SETTINGS")]
    pub(crate) settings: PathBuf,
    /// Configuration file to write.
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// The pod's name and data volume.
    #[command(flatten)]
    pub(crate) pod: PodArgs,
    /// Directory that contains POD.crt, POD.key and ca.crt.
    #[arg(long, value_name = "DIR")]
    pub(crate) certificates: PathBuf,
    /// Read the zone from a label of this Kubernetes node.
    #[arg(long, value_name = "NAME")]
    pub(crate) kubernetes_node: Option<String>,
    /// Label that contains the zone.
    #[arg(long, value_name = "LABEL", default_value = "topology.kubernetes.io/zone")]
    pub(crate) zone_label: String,
}

/// The arguments of `sojourn kubernetes pre-stop`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  sojourn kubernetes pre-stop --pod sojourn-eu-3 --volume /var/lib/sojourn

The node is removed, and its volume deleted, only after other nodes have confirmed that they have
its data. If the region would have fewer nodes than the replication factor, the node keeps its
membership and its volume.")]
pub(crate) struct PreStopArgs {
    #[command(flatten)]
    pub(crate) hook: HookArgs,
    /// Time for Services to stop sending new connections to the pod.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "3s")]
    pub(crate) delay: Duration,
    /// Keep the node and its volume if the drain takes longer than this.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "15m")]
    pub(crate) drain_timeout: Duration,
}

/// The arguments of `sojourn kubernetes check-redis`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  sojourn kubernetes check-redis sojourn:6379 --password-file redis-password --ca-file ca.crt")]
pub(crate) struct CheckRedisArgs {
    /// Address of the Redis Service.
    #[arg(value_name = "HOST:PORT")]
    pub(crate) address: String,
    /// File that contains the password of the default user.
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: PathBuf,
    /// Use TLS, and trust the CA certificates in this file.
    #[arg(long, value_name = "FILE")]
    pub(crate) ca_file: Option<PathBuf>,
}

/// The arguments of `sojourn kubernetes check-http`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  sojourn kubernetes check-http sojourn:7301 --ca-file ca.crt")]
pub(crate) struct CheckHttpArgs {
    /// Address of the Service's HTTP port.
    #[arg(value_name = "HOST:PORT")]
    pub(crate) address: String,
    /// Trust the CA certificates in this file.
    #[arg(long, value_name = "FILE")]
    pub(crate) ca_file: PathBuf,
}

/// The arguments of `sojourn kubernetes wait`.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  sojourn kubernetes wait --region eu --nodes 3")]
pub(crate) struct WaitForRegionArgs {
    /// Name of the region.
    #[arg(long, value_name = "NAME")]
    pub(crate) region: String,
    /// Number of nodes that must be ready.
    #[arg(long, value_name = "COUNT")]
    pub(crate) nodes: usize,
}
