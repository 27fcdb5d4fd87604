//! Starts, monitors and stops one node process of a local cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use sojourn_node::internal::running_binary_path;
use tokio::process::{Child, Command};

use crate::error::CliError;

/// How long a node may take to shut down before it is killed. It is more than twice the default
/// `api.drain_timeout_ms`, which leaves time to flush to disk after in-flight requests finish.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);
/// The program name (`argv[0]`) that makes this binary run as a node.
pub(super) const NODE_PROGRAM_NAME: &str = "sojournd";

/// The child process of one node, which may be running or stopped.
#[derive(Debug)]
pub(crate) struct NodeProcess {
    node_name: String,
    log_file: PathBuf,
    child: Option<Child>,
    /// Whether an exit of the process should not be reported as a crash. This is the case if the exit was
    /// requested, or if the crash has already been reported.
    is_exit_expected: bool,
}

/// The state of a node process, for `sojourn node list`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeProcessReport {
    /// The node's name, such as `eu-1`.
    pub name: String,
    /// The process ID, or `None` if the node is not running.
    pub pid: Option<u32>,
}

impl NodeProcess {
    /// Creates the handle for a node without starting its process.
    pub(crate) fn new(node_name: String, log_file: PathBuf) -> Self {
        Self { node_name, log_file, child: None, is_exit_expected: true }
    }

    /// Starts the node with the given configuration file, and appends its output to its log file.
    pub(crate) fn start(&mut self, config: &Path) -> Result<(), CliError> {
        let open = fs::OpenOptions::new().create(true).append(true).open(&self.log_file);
        let log =
            open.map_err(|error| CliError::from_file_error("cannot open the log", &self.log_file, error))?;
        let stderr_log = log
            .try_clone()
            .map_err(|error| CliError::from_file_error("cannot open the log", &self.log_file, error))?;
        let binary = running_binary_path()
            .map_err(|error| CliError::from_io_error("cannot locate the current executable", error))?;
        let child = Command::new(binary)
            .arg0(NODE_PROGRAM_NAME)
            .arg("--config")
            .arg(config)
            // The node exits when its stdin closes, which happens however this process ends.
            .arg("--until-input-ends")
            .stdin(Stdio::piped())
            .stdout(log)
            .stderr(stderr_log)
            // A separate process group sends Ctrl-C only to the parent, which then stops the nodes
            // gracefully.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| CliError::from_io_error(format!("cannot start {}", self.node_name), error))?;
        self.child = Some(child);
        self.is_exit_expected = false;
        Ok(())
    }

    /// Returns the node's name and, if it is running, its process ID.
    pub(crate) fn build_process_report(&mut self) -> NodeProcessReport {
        let running = matches!(self.child.as_mut().map(Child::try_wait), Some(Ok(None)));
        let pid = self.child.as_ref().and_then(Child::id).filter(|_| running);
        NodeProcessReport { name: self.node_name.clone(), pid }
    }

    /// Returns an error with the exit status and the last log lines if the node has exited unexpectedly. Each
    /// exit is reported only once.
    pub(crate) fn take_unexpected_exit_error(&mut self) -> Option<CliError> {
        let status = self.child.as_mut()?.try_wait().ok()??;
        if self.is_exit_expected {
            return None;
        }
        self.is_exit_expected = true;
        Some(CliError::Other(format!(
            "node {} exited unexpectedly ({}); last lines of {}:\n{}",
            self.node_name,
            describe_exit_status(status),
            self.log_file.display(),
            last_log_lines(&self.log_file)
        )))
    }

    /// Kills the node immediately, simulating a crash.
    pub(crate) async fn kill(&mut self) -> Result<(), CliError> {
        self.is_exit_expected = true;
        if let Some(mut child) = self.child.take() {
            child
                .kill()
                .await
                .map_err(|error| CliError::from_io_error(format!("cannot kill {}", self.node_name), error))?;
        }
        Ok(())
    }

    /// Sends SIGTERM to the node without waiting for it to exit.
    pub(crate) fn request_shutdown(&mut self) {
        self.is_exit_expected = true;
        let pid = self.child.as_ref().and_then(|child| Pid::from_raw(child.id()?.try_into().ok()?));
        let Some(pid) = pid else { return };
        // If this fails, `wait_for_exit` kills the process after its timeout.
        let _ = kill_process(pid, Signal::TERM);
    }

    /// Stops the node gracefully, and kills it if it has not exited within `SHUTDOWN_TIMEOUT`.
    pub(crate) async fn stop(&mut self) -> Result<(), CliError> {
        self.request_shutdown();
        self.wait_for_exit().await
    }

    /// Waits for the node to exit after `request_shutdown`, and kills it after `SHUTDOWN_TIMEOUT`.
    pub(crate) async fn wait_for_exit(&mut self) -> Result<(), CliError> {
        let Some(child) = self.child.as_mut() else { return Ok(()) };
        match tokio::time::timeout(SHUTDOWN_TIMEOUT, child.wait()).await {
            Ok(Ok(_)) => {
                self.child = None;
                Ok(())
            }
            Ok(Err(error)) => Err(CliError::from_io_error(format!("cannot stop {}", self.node_name), error)),
            Err(_) => self.kill().await,
        }
    }
}

fn describe_exit_status(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => "unknown reason".to_owned(),
    }
}

fn last_log_lines(log: &Path) -> String {
    let text = fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let lines: Vec<&str> = text.lines().rev().take(8).collect();
    lines.into_iter().rev().map(|line| format!("  {line}")).collect::<Vec<_>>().join("\n")
}
