//! The control protocol of a running `sojourn up`: one JSON request line and one JSON response line over a
//! Unix socket.

use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};

use super::links::WanLinkStatus;
use super::process::NodeProcessReport;
use super::running::LocalCluster;
use super::state::ClusterState;
use crate::error::CliError;
use crate::host;
use crate::wan::LinkMode;

/// A command sent to the control socket of `sojourn up`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "snake_case")]
pub enum ControlRequest {
    /// Creates or heals an emulated network partition between two regions.
    #[serde(rename = "set_link")]
    SetWanLinkMode {
        /// The name of the region at the sending end of the emulated network link.
        from: String,
        /// The region at the receiving end of the link.
        to: String,
        /// Whether to change only the direction from `from` to `to`, instead of both directions.
        one_way: bool,
        /// Whether the link should now forward, hold or reject traffic.
        mode: LinkMode,
    },
    /// Heals all emulated network partitions between regions.
    HealAll,
    /// Lists the state of the emulated network links between regions.
    #[serde(rename = "links")]
    ListWanLinks,
    /// Kills a node immediately, simulating a crash.
    Kill {
        /// The name of the node to kill.
        #[serde(rename = "name")]
        node_name: String,
    },
    /// Stops a node gracefully.
    Stop {
        /// The name of the node to stop.
        #[serde(rename = "name")]
        node_name: String,
    },
    /// Restarts a node and waits until it is ready.
    Restart {
        /// The name of the node to restart.
        #[serde(rename = "name")]
        node_name: String,
    },
    /// Lists the node processes.
    #[serde(rename = "nodes")]
    ListNodes,
}

/// The response of `sojourn up` to a control request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "answer", content = "value", rename_all = "snake_case")]
pub enum ControlResponse {
    /// The command succeeded and returns no data.
    Done,
    /// The state of every emulated link between regions, with one entry per direction.
    Links(Vec<WanLinkStatus>),
    /// The state of every node process.
    Nodes(Vec<NodeProcessReport>),
    /// The command failed or was invalid. Contains the error message.
    Error(String),
}

/// Binds the control socket and spawns a background task that serves control requests.
pub fn spawn_control_server(cluster: Arc<LocalCluster>) -> Result<(), CliError> {
    let path = cluster.cluster_state().control_socket.clone();
    let listener = bind_control_socket(&path)?;
    host::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let cluster = cluster.clone();
            // Ignore I/O errors: a client that disconnects early does not affect other clients.
            host::spawn(async move { serve_connection(stream, &cluster).await.ok() });
        }
    });
    Ok(())
}

fn bind_control_socket(path: &Path) -> Result<UnixListener, CliError> {
    // Remove any socket file left by a killed process. No other `sojourn up` can be using it, because the
    // node ports were free.
    let _ = std::fs::remove_file(path);
    UnixListener::bind(path).map_err(|error| {
        CliError::from_file_error(
            "cannot create the control socket (its path is limited to 107 bytes) at",
            path,
            error,
        )
    })
}

async fn serve_connection(stream: UnixStream, cluster: &LocalCluster) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    let response = match serde_json::from_str(&line) {
        Ok(request) => handle_request(cluster, request)
            .await
            .unwrap_or_else(|error| ControlResponse::Error(error.to_string())),
        Err(error) => ControlResponse::Error(format!("invalid control command: {error}")),
    };
    let mut text = serde_json::to_string(&response)?;
    text.push('\n');
    stream.get_mut().write_all(text.as_bytes()).await
}

async fn handle_request(
    cluster: &LocalCluster,
    request: ControlRequest,
) -> Result<ControlResponse, CliError> {
    match request {
        ControlRequest::SetWanLinkMode { from, to, one_way, mode } => {
            cluster.wan_links().set_link_mode(&from, &to, one_way, mode)?
        }
        ControlRequest::HealAll => cluster.wan_links().heal_all_links(),
        ControlRequest::ListWanLinks => {
            return Ok(ControlResponse::Links(cluster.wan_links().wan_link_statuses()));
        }
        ControlRequest::Kill { node_name } => cluster.kill_node(&node_name).await?,
        ControlRequest::Stop { node_name } => cluster.stop_node(&node_name).await?,
        ControlRequest::Restart { node_name } => {
            cluster.restart_node(&node_name).await?;
            cluster.wait_until_node_ready(&node_name).await?;
        }
        ControlRequest::ListNodes => return Ok(ControlResponse::Nodes(cluster.list_node_processes().await)),
    }
    Ok(ControlResponse::Done)
}

/// Sends a request to the `sojourn up` process that runs the cluster in `dir`, and returns its response.
pub async fn send_control_request(dir: &Path, request: &ControlRequest) -> Result<ControlResponse, CliError> {
    let state = ClusterState::read(dir)?;
    let stream = UnixStream::connect(&state.control_socket).await.map_err(|error| {
        CliError::ClusterUnreachable(format!(
            "the local cluster in {} is not running ({error}); start it with `sojourn up --data {0}`",
            dir.display()
        ))
    })?;
    let connection_lost = |error| CliError::from_io_error("lost the connection to `sojourn up`", error);
    let mut stream = BufReader::new(stream);
    let mut text = serde_json::to_string(request).unwrap_or_default();
    text.push('\n');
    stream.get_mut().write_all(text.as_bytes()).await.map_err(connection_lost)?;
    let mut line = String::new();
    stream.read_line(&mut line).await.map_err(connection_lost)?;
    match serde_json::from_str(&line) {
        Ok(ControlResponse::Error(message)) => Err(CliError::Other(message)),
        Ok(response) => Ok(response),
        Err(_) => {
            Err(CliError::ClusterUnreachable("`sojourn up` did not respond; it may be shutting down".into()))
        }
    }
}
