//! The signals that stop a long-running command.

use sojourn_toolkit::error::CliError;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Listeners for SIGINT and SIGTERM.
pub(crate) struct ShutdownSignals {
    sigint_listener: Signal,
    sigterm_listener: Signal,
}

impl ShutdownSignals {
    pub(crate) fn new() -> Result<Self, CliError> {
        let listen =
            |kind| signal(kind).map_err(|error| CliError::from_io_error("cannot listen for signals", error));
        Ok(Self {
            sigint_listener: listen(SignalKind::interrupt())?,
            sigterm_listener: listen(SignalKind::terminate())?,
        })
    }

    pub(crate) async fn wait_for_signal(&mut self) {
        tokio::select! {
            _ = self.sigint_listener.recv() => {}
            _ = self.sigterm_listener.recv() => {}
        }
    }
}
