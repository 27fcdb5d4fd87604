//! Determines which cluster a command targets, and discovers that cluster's nodes.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use sojourn_client::cluster_types::{Member, NodeState};
use sojourn_client::{Client, ClientConfig, TlsConfig};
use sojourn_files::pem;
use sojourn_node::security::PeerIdentity;

use super::contexts::{Access, Contexts};
use super::state::{ClusterState, NodeEntry};
use crate::args::access::{AccessArgs, Named};
use crate::error::CliError;

/// The request timeout for discovering a remote cluster's nodes.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The cluster that a command targets, identified by a local directory or by connection settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// A local cluster started with `sojourn up`, identified by its data directory.
    Local(PathBuf),
    /// A cluster reached through `--endpoints` or a context.
    Remote(Access),
}

impl Place {
    /// Returns the cluster selected by the command's options. Falls back to the current context, and then to
    /// the default data directory.
    pub fn find(args: &AccessArgs, named: Option<Named>) -> Result<Self, CliError> {
        let of = |contexts: &Contexts, name: &str| contexts.access(name).cloned().map(Self::Remote);
        match (named, &args.context) {
            (Some(Named::Endpoints), _) => Access::of(args).map(Self::Remote),
            (Some(Named::Context), Some(name)) if name != super::contexts::LOCAL => {
                of(&Contexts::read()?, name)
            }
            (Some(_), _) => Ok(Self::Local(args.data_dir())),
            (None, _) => {
                let contexts = Contexts::read()?;
                let current = contexts.current.as_deref();
                current.map_or_else(|| Ok(Self::Local(args.data_dir())), |name| of(&contexts, name))
            }
        }
    }

    /// Returns the data directory of the local cluster.
    ///
    /// # Errors
    /// The cluster is remote.
    pub fn dir(&self) -> Result<&Path, CliError> {
        match self {
            Self::Local(dir) => Ok(dir),
            Self::Remote(_) => Err(CliError::Usage(
                "this command works only on a local cluster started with `sojourn up`; select one with --data"
                    .to_owned(),
            )),
        }
    }

    /// Returns the cluster's nodes and TLS files. Reads them from disk for a local cluster, and queries a
    /// remote cluster.
    pub async fn state(&self) -> Result<ClusterState, CliError> {
        match self {
            Self::Local(dir) => ClusterState::read(dir),
            Self::Remote(access) => discover(access).await,
        }
    }
}

/// Builds the state of a remote cluster by asking one of its endpoints for the list of nodes.
async fn discover(access: &Access) -> Result<ClusterState, CliError> {
    let tls = TlsConfig::from_files(&access.ca, &access.cert, &access.key)
        .map_err(|error| CliError::Usage(error.to_string()))?;
    let cluster_id = check_files(access, &tls)?;
    let timeout_ms = u32::try_from(TIMEOUT.as_millis()).unwrap_or(u32::MAX);
    let config = ClientConfig::new(&access.endpoints, &cluster_id, tls).request_timeout_ms(timeout_ms);
    let client = Client::connect(config).await?;
    // Every client may read the layout. Only operators also see the members that are not in it, such as joining ones.
    let members = match client.members().await {
        Err(error) if error.details().is_some_and(|details| details.reason == "NOT_GRANTED") => {
            client.layout().await?.nodes
        }
        listed => listed?.members,
    };
    let living = members.into_iter().filter(|member| member.state() != NodeState::Removed);
    let mut nodes: Vec<NodeEntry> = living.map(entry).collect();
    nodes.sort_by(|one, other| (&one.region, &one.name).cmp(&(&other.region, &other.name)));
    let mut regions: Vec<String> = nodes.iter().map(|node| node.region.clone()).collect();
    regions.dedup();
    Ok(ClusterState {
        cluster_id,
        regions,
        nodes,
        ca_file: access.ca.clone(),
        cert_file: access.cert.clone(),
        key_file: access.key.clone(),
        control_socket: PathBuf::new(),
    })
}

fn entry(member: Member) -> NodeEntry {
    NodeEntry { name: member.name, region: member.region, address: member.address }
}

/// Validates the TLS files and returns the cluster ID in the client certificate. Unlike the client library's
/// errors, these errors name the invalid file.
fn check_files(access: &Access, tls: &TlsConfig) -> Result<String, CliError> {
    let problem =
        |file: &Path, problem: &dyn Display| CliError::Usage(format!("{}: {problem}", file.display()));
    pem::certificates(&tls.ca_pem).map_err(|error| problem(&access.ca, &error))?;
    let chain = pem::certificates(&tls.cert_pem).map_err(|error| problem(&access.cert, &error))?;
    let key = pem::private_key(&tls.key_pem).map_err(|error| problem(&access.key, &error))?;
    pem::certified_key(&chain, &key)
        .map_err(|error| problem(&access.cert, &format_args!("{error} (key: {})", access.key.display())))?;
    match PeerIdentity::read(&chain[0]).map_err(|error| problem(&access.cert, &error))? {
        (cluster_id, PeerIdentity::Client { .. }) => Ok(cluster_id),
        (_, PeerIdentity::Node { .. }) => {
            Err(problem(&access.cert, &"expected a client certificate, but this is a node certificate"))
        }
    }
}
