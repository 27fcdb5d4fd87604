//! Fetches the nodes' reports for a rotation: directly, or through a command that runs where the nodes are reachable.

use std::process::Stdio;
use std::time::Duration;

use serde::Deserialize;
use sojourn_toolkit::cluster::{ClusterLocation, fetch_member_views};
use sojourn_toolkit::error::CliError;

use super::report::NodeReport;
use crate::commands::members::REQUEST_TIMEOUT;

const DIRECT_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Each poll starts processes, and usually a connection to another machine.
const COMMAND_POLL_INTERVAL: Duration = Duration::from_secs(2);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) enum ReportSource {
    Cluster(ClusterLocation),
    /// A shell command that prints the output of `sojourn keys status --json`.
    Command(String),
}

#[derive(Deserialize)]
struct StatusOutput {
    nodes: Vec<NodeReport>,
}

impl ReportSource {
    pub(super) async fn fetch(&self) -> Result<Vec<NodeReport>, CliError> {
        match self {
            Self::Cluster(target) => Ok(fetch_member_views(target, REQUEST_TIMEOUT, false)
                .await?
                .iter()
                .map(NodeReport::from)
                .collect()),
            Self::Command(command) => run_status_command(command).await,
        }
    }

    pub(super) fn poll_interval(&self) -> Duration {
        match self {
            Self::Cluster(_) => DIRECT_POLL_INTERVAL,
            Self::Command(_) => COMMAND_POLL_INTERVAL,
        }
    }
}

/// Reports a failed command like an unreachable cluster, so that a rotation in progress waits for it.
async fn run_status_command(command: &str) -> Result<Vec<NodeReport>, CliError> {
    let failed = |cause: String| CliError::ClusterUnreachable(format!("--status-command failed: {cause}"));
    let mut shell = tokio::process::Command::new("sh");
    let running = shell.args(["-c", command]).stdin(Stdio::null()).kill_on_drop(true).output();
    let exited = tokio::time::timeout(COMMAND_TIMEOUT, running)
        .await
        .map_err(|_| failed(format!("no result after {} s", COMMAND_TIMEOUT.as_secs())))?
        .map_err(|error| failed(error.to_string()))?;
    if !exited.status.success() {
        let message =
            String::from_utf8_lossy(&exited.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
        return Err(failed(format!("{message} ({})", exited.status).trim_start().to_owned()));
    }
    // The parser's message can quote the output, and a wrong command may print a secret.
    let output = serde_json::from_slice::<StatusOutput>(&exited.stdout).ok();
    // Without any node, every step would count as confirmed.
    output.map(|output| output.nodes).filter(|nodes| !nodes.is_empty()).ok_or_else(|| {
        failed(
            "it must print only the output of `sojourn keys status --json`, from this release or a later one"
                .into(),
        )
    })
}
