//! Determines which cluster a command targets, and discovers that cluster's nodes.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use sojourn_client::cluster_types::{Member, NodeState};
use sojourn_client::{ClientConfig, TlsConfig};
use sojourn_files::pem;
use sojourn_node::security::PeerIdentity;

use super::connect::connect;
use super::contexts::{ConnectionSettings, SavedClusterConnections};
use super::state::{ClusterState, NodeEntry};
use crate::args::access::{ClusterSelectionArgs, ClusterSelector};
use crate::error::CliError;

/// The request timeout for discovering a remote cluster's nodes.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// The cluster that a command targets, identified by a local directory or by connection settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterLocation {
    /// A local cluster started with `sojourn up`, identified by its data directory.
    Local(PathBuf),
    /// A cluster reached through `--endpoints` or a saved connection (`--context`).
    Remote(ConnectionSettings),
}

impl ClusterLocation {
    /// Returns the cluster selected by `--endpoints`, `--context` or `--data`. Without any of those options,
    /// uses the default saved context or, if there is none, the local cluster in the default data directory.
    pub fn resolve(args: &ClusterSelectionArgs, selector: Option<ClusterSelector>) -> Result<Self, CliError> {
        let from_context = |contexts: &SavedClusterConnections, name: &str| {
            let saved = contexts.connection_settings(name)?.clone();
            Ok(Self::Remote(ConnectionSettings { crl_file: args.crl.clone().or(saved.crl_file), ..saved }))
        };
        let local = || match args.crl {
            Some(_) => {
                Err(CliError::Usage("--crl and SOJOURN_CRL do not apply to a local cluster".to_owned()))
            }
            None => Ok(Self::Local(args.data_dir())),
        };
        match (selector, &args.context) {
            (Some(ClusterSelector::Endpoints), _) => ConnectionSettings::from_args(args).map(Self::Remote),
            (Some(ClusterSelector::SavedConnection), Some(name))
                if name != super::contexts::LOCAL_CONTEXT_NAME =>
            {
                from_context(&SavedClusterConnections::read()?, name)
            }
            (Some(_), _) => local(),
            (None, _) => {
                let contexts = SavedClusterConnections::read()?;
                let current = contexts.current_context_name.as_deref();
                current.map_or_else(local, |name| from_context(&contexts, name))
            }
        }
    }

    /// Returns the data directory of the local cluster.
    ///
    /// # Errors
    /// Returns a usage error if the cluster is remote.
    pub fn local_dir(&self) -> Result<&Path, CliError> {
        match self {
            Self::Local(dir) => Ok(dir),
            Self::Remote(_) => Err(CliError::Usage(
                "this command works only on a local cluster started with `sojourn up`; select one with --data"
                    .to_owned(),
            )),
        }
    }

    /// Returns the cluster's node addresses and TLS file paths. For a local cluster, reads them from disk.
    /// For a remote cluster, asks one of its endpoints for the nodes.
    pub async fn load_cluster_state(&self) -> Result<ClusterState, CliError> {
        match self {
            Self::Local(dir) => ClusterState::read(dir),
            Self::Remote(settings) => discover_remote_cluster(settings).await,
        }
    }
}

/// Asks one of a remote cluster's endpoints for the list of nodes, and returns their addresses together with
/// the TLS file paths.
async fn discover_remote_cluster(settings: &ConnectionSettings) -> Result<ClusterState, CliError> {
    let tls = TlsConfig::from_files(&settings.ca_file, &settings.cert_file, &settings.private_key_file)
        .map_err(|error| CliError::Usage(error.to_string()))?;
    let cluster_id = validate_tls_files(settings, &tls)?;
    let timeout_ms = u32::try_from(DISCOVERY_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
    let config = ClientConfig::new(&settings.endpoints, &cluster_id, tls).request_timeout_ms(timeout_ms);
    let client = connect(config, settings.proxy_addresses(), settings.crl_file.as_deref()).await?;
    // Every client may read the layout. Only operators also see the members that are not in it, such as joining ones.
    let (members, layout) = tokio::join!(client.members(), client.layout());
    let routable = layout.as_ref().map(|layout| layout.nodes.clone()).unwrap_or_default();
    let members = match members {
        Err(error) if error.details().is_some_and(|details| details.reason == "NOT_GRANTED") => layout?.nodes,
        listed => listed?.members,
    };
    // The layout omits an active node only if its certificate is revoked.
    let is_revoked = |member: &&Member| {
        member.state() == NodeState::Active
            && !routable.is_empty()
            && routable.iter().all(|node| node.name != member.name)
    };
    let revoked_nodes = members.iter().filter(is_revoked).map(|member| member.name.clone()).collect();
    let current_members = members.into_iter().filter(|member| member.state() != NodeState::Removed);
    let mut nodes: Vec<NodeEntry> = current_members.map(node_entry_from_member).collect();
    nodes.sort_by(|one, other| (&one.region, &one.name).cmp(&(&other.region, &other.name)));
    let mut regions: Vec<String> = nodes.iter().map(|node| node.region.clone()).collect();
    regions.dedup();
    Ok(ClusterState {
        cluster_id,
        regions,
        nodes,
        ca_file: settings.ca_file.clone(),
        cert_file: settings.cert_file.clone(),
        key_file: settings.private_key_file.clone(),
        control_socket: PathBuf::new(),
        proxy_addresses: settings.proxy_addresses().to_vec(),
        crl_file: settings.crl_file.clone(),
        revoked_nodes,
    })
}

fn node_entry_from_member(member: Member) -> NodeEntry {
    NodeEntry { name: member.name, region: member.region, address: member.address }
}

/// Validates the TLS files and returns the cluster ID in the client certificate. Unlike the client library's
/// errors, these errors name the invalid file.
fn validate_tls_files(settings: &ConnectionSettings, tls: &TlsConfig) -> Result<String, CliError> {
    let problem =
        |file: &Path, problem: &dyn Display| CliError::Usage(format!("{}: {problem}", file.display()));
    pem::parse_certificates(&tls.ca_pem).map_err(|error| problem(&settings.ca_file, &error))?;
    let chain =
        pem::parse_certificates(&tls.cert_pem).map_err(|error| problem(&settings.cert_file, &error))?;
    let key =
        pem::parse_private_key(&tls.key_pem).map_err(|error| problem(&settings.private_key_file, &error))?;
    pem::build_certified_key(&chain, &key).map_err(|error| {
        problem(&settings.cert_file, &format_args!("{error} (key: {})", settings.private_key_file.display()))
    })?;
    match PeerIdentity::cluster_and_identity_from_certificate(&chain[0])
        .map_err(|error| problem(&settings.cert_file, &error))?
    {
        (cluster_id, PeerIdentity::Client { .. }) => Ok(cluster_id),
        (_, PeerIdentity::Node { .. }) => Err(problem(
            &settings.cert_file,
            &"expected a client certificate, but this is a node certificate",
        )),
    }
}
