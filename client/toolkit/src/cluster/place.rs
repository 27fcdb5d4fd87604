//! Which cluster a command is about, and where its nodes are.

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

/// How long to look for the nodes of a cluster.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A cluster, by the way in which it was named.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    /// The folder of a cluster of `sojourn up`.
    Local(PathBuf),
    /// Any other one.
    Remote(Access),
}

impl Place {
    /// The cluster that was named, else that of the context in use, else that of the default folder.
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

    /// The folder of the `sojourn up` that runs the cluster.
    ///
    /// # Errors
    /// The cluster is none of this machine.
    pub fn dir(&self) -> Result<&Path, CliError> {
        match self {
            Self::Local(dir) => Ok(dir),
            Self::Remote(_) => Err(CliError::Usage(
                "this command works only on a local cluster started with `sojourn up`; select one with --data"
                    .to_owned(),
            )),
        }
    }

    /// Its nodes, and the files to reach them with.
    pub async fn state(&self) -> Result<ClusterState, CliError> {
        match self {
            Self::Local(dir) => ClusterState::read(dir),
            Self::Remote(access) => discover(access).await,
        }
    }
}

/// Asks one of the endpoints about all nodes.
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

/// Returns the cluster that the client's certificate names. Unlike the library's errors, these name the file.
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
