//! Runs `sojournd` as a child process and tracks the events in its log.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use tokio::sync::watch;

use crate::support::nodes::WAIT_TIMEOUT;

/// Counts of the events that a process has logged since it started.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogEvents {
    /// The total number of log lines.
    pub(crate) lines: usize,
    /// Whether the node has logged that it is up.
    pub(crate) is_up: bool,
    /// The number of checkpoints that have started.
    pub(crate) checkpoints: usize,
    /// The number of compactions that have started.
    pub(crate) compactions: usize,
}

/// A `sojournd` child process, which is killed with SIGKILL on request or on drop.
pub(crate) struct NodeProcess {
    child: Child,
    log_events: watch::Receiver<LogEvents>,
}

impl NodeProcess {
    pub(crate) fn start(config: &Path) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sojournd"));
        let mut child = command.arg("--config").arg(config).stderr(Stdio::piped()).spawn().unwrap();
        let log = BufReader::new(child.stderr.take().unwrap());
        let (sender, log_events) = watch::channel(LogEvents::default());
        std::thread::spawn(move || {
            for line in log.lines().map_while(Result::ok) {
                // Print the node's errors, because they help to diagnose a failed check.
                if line.contains(" ERROR ") || line.contains("panicked") {
                    println!("{line}");
                }
                sender.send_modify(|log_events| {
                    log_events.lines += 1;
                    log_events.is_up |= line.contains("node is up");
                    log_events.checkpoints += usize::from(line.contains("starting a checkpoint"));
                    log_events.compactions += usize::from(line.contains("starting disk compaction"));
                });
            }
        });
        Self { child, log_events }
    }

    /// Returns the events that the process has logged so far.
    pub(crate) fn log_events(&self) -> LogEvents {
        *self.log_events.borrow()
    }

    /// Waits until the logged events satisfy `condition`. Panics with `description` on a timeout or if the
    /// process exits.
    pub(crate) async fn wait_for_log(
        &mut self,
        description: &str,
        mut condition: impl FnMut(&LogEvents) -> bool,
    ) {
        let waited =
            tokio::time::timeout(WAIT_TIMEOUT, self.log_events.wait_for(|seen| condition(seen))).await;
        let ended = || panic!("the process exited while waiting for: {description}");
        waited.unwrap_or_else(|_| panic!("timed out waiting for: {description}")).unwrap_or_else(|_| ended());
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&mut self) {
        self.child.kill().unwrap();
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        // Killing fails only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
