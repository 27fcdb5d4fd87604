//! Runs `sojournd` as a child process and tracks the events in its log.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use tokio::sync::watch;

use crate::support::nodes::PATIENCE;

/// Counts of the events that a process has logged since it started.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Seen {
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
pub(crate) struct Process {
    child: Child,
    seen: watch::Receiver<Seen>,
}

impl Process {
    pub(crate) fn start(config: &Path) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sojournd"));
        let mut child = command.arg("--config").arg(config).stderr(Stdio::piped()).spawn().unwrap();
        let log = BufReader::new(child.stderr.take().unwrap());
        let (sender, seen) = watch::channel(Seen::default());
        std::thread::spawn(move || {
            for line in log.lines().map_while(Result::ok) {
                // Print the node's errors, because they help to diagnose a failed check.
                if line.contains(" ERROR ") || line.contains("panicked") {
                    println!("{line}");
                }
                sender.send_modify(|seen| {
                    seen.lines += 1;
                    seen.is_up |= line.contains("node is up");
                    seen.checkpoints += usize::from(line.contains("starting a checkpoint"));
                    seen.compactions += usize::from(line.contains("starting disk compaction"));
                });
            }
        });
        Self { child, seen }
    }

    /// Returns the events that the process has logged so far.
    pub(crate) fn seen(&self) -> Seen {
        *self.seen.borrow()
    }

    /// Waits until the logged events satisfy `condition`. Panics with `description` on a timeout or if the
    /// process exits.
    pub(crate) async fn wait_for(&mut self, what: &str, mut enough: impl FnMut(&Seen) -> bool) {
        let waited = tokio::time::timeout(PATIENCE, self.seen.wait_for(|seen| enough(seen))).await;
        let ended = || panic!("the process ended before {what}");
        waited.unwrap_or_else(|_| panic!("never {what}")).unwrap_or_else(|_| ended());
    }

    /// Kills the process with SIGKILL.
    pub(crate) fn kill(&mut self) {
        self.child.kill().unwrap();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Killing fails only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
