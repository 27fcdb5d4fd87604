//! The control protocol of a running `sojourn up`: one JSON request line and one JSON response line over a
//! Unix socket.

use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};

use super::links::LinkReport;
use super::process::NodeReport;
use super::running::LocalCluster;
use super::state::ClusterState;
use crate::error::CliError;
use crate::host;
use crate::wan::LinkMode;

/// A command sent to the control socket of `sojourn up`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "command", rename_all = "snake_case")]
pub enum Request {
    /// Partitions or heals the link between two regions.
    SetLink {
        /// The region at the sending end of the link.
        from: String,
        /// The region at the receiving end of the link.
        to: String,
        /// Whether to change only the direction from `from` to `to`, instead of both directions.
        one_way: bool,
        /// The link's new mode.
        mode: LinkMode,
    },
    /// Heals every link.
    HealAll,
    /// Lists the links between regions.
    Links,
    /// Kills a node immediately, simulating a crash.
    Kill {
        /// The name of the node to kill.
        name: String,
    },
    /// Stops a node gracefully.
    Stop {
        /// The name of the node to stop.
        name: String,
    },
    /// Restarts a node and waits until it is ready.
    Restart {
        /// The name of the node to restart.
        name: String,
    },
    /// Lists the node processes.
    Nodes,
}

/// The response of `sojourn up` to a control request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "answer", content = "value", rename_all = "snake_case")]
pub enum Answer {
    /// The command succeeded and returns no data.
    Done,
    /// The state of every link, with one entry per direction.
    Links(Vec<LinkReport>),
    /// The state of every node process.
    Nodes(Vec<NodeReport>),
    /// The command failed or was invalid. Contains the error message.
    Error(String),
}

/// Binds the control socket and spawns a background task that serves control requests.
pub fn serve(cluster: Arc<LocalCluster>) -> Result<(), CliError> {
    let path = cluster.state().control_socket.clone();
    let listener = bind(&path)?;
    host::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let cluster = cluster.clone();
            // Ignore I/O errors: a client that disconnects early does not affect other clients.
            host::spawn(async move { serve_one(stream, &cluster).await.ok() });
        }
    });
    Ok(())
}

fn bind(path: &Path) -> Result<UnixListener, CliError> {
    // Remove any socket file left by a killed process. No other `sojourn up` can be using it, because the
    // node ports were free.
    let _ = std::fs::remove_file(path);
    UnixListener::bind(path).map_err(|error| {
        CliError::file("cannot create the control socket (its path is limited to 107 bytes) at", path, error)
    })
}

async fn serve_one(stream: UnixStream, cluster: &LocalCluster) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut line = String::new();
    stream.read_line(&mut line).await?;
    let answer = match serde_json::from_str(&line) {
        Ok(request) => {
            perform(cluster, request).await.unwrap_or_else(|error| Answer::Error(error.to_string()))
        }
        Err(error) => Answer::Error(format!("invalid control command: {error}")),
    };
    let mut text = serde_json::to_string(&answer)?;
    text.push('\n');
    stream.get_mut().write_all(text.as_bytes()).await
}

async fn perform(cluster: &LocalCluster, request: Request) -> Result<Answer, CliError> {
    match request {
        Request::SetLink { from, to, one_way, mode } => cluster.links().set(&from, &to, one_way, mode)?,
        Request::HealAll => cluster.links().heal_all(),
        Request::Links => return Ok(Answer::Links(cluster.links().report())),
        Request::Kill { name } => cluster.kill(&name).await?,
        Request::Stop { name } => cluster.stop_node(&name).await?,
        Request::Restart { name } => {
            cluster.restart(&name).await?;
            cluster.wait_node(&name).await?;
        }
        Request::Nodes => return Ok(Answer::Nodes(cluster.report().await)),
    }
    Ok(Answer::Done)
}

/// Sends a request to the `sojourn up` process that runs the cluster in `dir`, and returns its response.
pub async fn send(dir: &Path, request: &Request) -> Result<Answer, CliError> {
    let state = ClusterState::read(dir)?;
    let stream = UnixStream::connect(&state.control_socket).await.map_err(|error| {
        CliError::Unreachable(format!(
            "the local cluster in {} is not running ({error}); start it with `sojourn up --data {0}`",
            dir.display()
        ))
    })?;
    let lost = |error| CliError::io("lost the connection to `sojourn up`", error);
    let mut stream = BufReader::new(stream);
    let mut text = serde_json::to_string(request).unwrap_or_default();
    text.push('\n');
    stream.get_mut().write_all(text.as_bytes()).await.map_err(lost)?;
    let mut line = String::new();
    stream.read_line(&mut line).await.map_err(lost)?;
    match serde_json::from_str(&line) {
        Ok(Answer::Error(message)) => Err(CliError::Failed(message)),
        Ok(answer) => Ok(answer),
        Err(_) => Err(CliError::Unreachable("`sojourn up` did not respond; it may be shutting down".into())),
    }
}
