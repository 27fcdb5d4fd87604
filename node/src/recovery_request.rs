//! Lets `sojournd --recover-majority` hand the recovery to the running node. In a container, the node cannot be
//! stopped without also stopping the command.
//!
//! The two processes exchange files in the directory that `SOJOURND_RECOVERY_DIR` names:
//!
//! 1. The command creates the request, and waits until it is gone.
//! 2. The running node checks it. A rejected request interrupts nothing.
//! 3. The node restarts itself with the same process ID, so that its container keeps running.
//! 4. Before Raft starts, the node repeats the checks, recovers, writes the outcome and deletes the request.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use sojourn_base::env::Environment;
use sojourn_config::internal::Settings;
use sojourn_membership::MembershipError;
use sojourn_membership::recovery::RecoveryError;
use sojourn_storage::store::Store;
use tokio_util::sync::CancellationToken;

use crate::recover::{check_recovery, recover};
use crate::run_error::RunError;

const DIRECTORY_VARIABLE: &str = "SOJOURND_RECOVERY_DIR";
/// The names of the lost nodes, one per line.
const REQUEST_FILE: &str = "request";
/// The report of a recovery, or [`FAILURE_PREFIX`] and an error message.
const OUTCOME_FILE: &str = "outcome";
const FAILURE_PREFIX: &str = "failed: ";

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the command polls for the outcome. The node may need minutes to open a large database.
const OUTCOME_POLLS_MAX: u32 = 600;

/// The reason that a requested recovery did not succeed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RecoveryRequestError {
    #[error("{0}")]
    Failed(String),
    #[error("another recovery is in progress on this node")]
    InProgress,
    #[error(
        "the node did not report an outcome; check its log and `sojourn members`, or unset \
         {DIRECTORY_VARIABLE} if the node is stopped"
    )]
    TimedOut,
    #[error("cannot use the directory in {DIRECTORY_VARIABLE}: {0}")]
    Io(#[from] io::Error),
}

/// The directory through which the command and the node communicate.
pub(crate) struct RecoveryRequests(PathBuf);

impl RecoveryRequests {
    /// Returns `None` unless the environment enables requests.
    pub(crate) fn from_environment() -> Option<Self> {
        std::env::var_os(DIRECTORY_VARIABLE).filter(|path| !path.is_empty()).map(|path| Self(path.into()))
    }

    /// Asks the running node to recover without the `lost` nodes, and returns its report.
    pub(crate) fn submit(&self, lost: &[String]) -> Result<String, RecoveryRequestError> {
        let request = self.0.join(REQUEST_FILE);
        // The lock keeps a concurrent command from replacing the outcome before this one has read it.
        let directory = File::open(&self.0)?;
        directory.lock()?;
        if request.try_exists()? {
            return Err(RecoveryRequestError::InProgress);
        }
        // The node must never read half of the names.
        let draft = request.with_extension("new");
        fs::write(&draft, lost.join("\n"))?;
        fs::write(self.0.join(OUTCOME_FILE), format!("{FAILURE_PREFIX}the outcome is in the node's log"))?;
        fs::rename(&draft, &request)?;
        for _ in 0..OUTCOME_POLLS_MAX {
            std::thread::sleep(POLL_INTERVAL);
            if !request.try_exists()? {
                let outcome = fs::read_to_string(self.0.join(OUTCOME_FILE))?;
                return match outcome.strip_prefix(FAILURE_PREFIX) {
                    Some(message) => Err(RecoveryRequestError::Failed(message.to_owned())),
                    None => Ok(outcome),
                };
            }
        }
        fs::remove_file(&request)?;
        Err(RecoveryRequestError::TimedOut)
    }

    /// Performs a pending recovery, and then watches for requests. Cancels `restart` when one needs a restart of the
    /// process. Call this before Raft starts.
    pub(crate) async fn start(
        self,
        config: &Settings,
        env: &Environment,
        store: &Arc<dyn Store>,
        restart: CancellationToken,
    ) {
        self.run_pending(config, env, store).await;
        let config = config.clone();
        let task_env = env.clone();
        let store = store.clone();
        env.spawn.spawn_worker(
            "recovery.requests",
            restart.clone(),
            Box::pin(async move {
                self.wait_for_valid(&config, &task_env, &store).await;
                restart.cancel();
            }),
        );
    }

    /// Rejects requests until one passes the checks.
    async fn wait_for_valid(&self, config: &Settings, env: &Environment, store: &Arc<dyn Store>) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let Some(lost) = self.pending() else { continue };
            match check_recovery(config, env, store.clone(), &lost).await {
                Ok(_) => return tracing::warn!(?lost, "restarting to recover the Raft majority"),
                Err(error) => self.respond(Err(error)),
            }
        }
    }

    async fn run_pending(&self, config: &Settings, env: &Environment, store: &Arc<dyn Store>) {
        let Some(lost) = self.pending() else { return };
        self.respond(recover(config, env, store.clone(), &lost).await.map(|losses| {
            format!(
                "{losses}\nThe node is starting. Nodes with empty data directories can now join the cluster."
            )
        }));
    }

    fn pending(&self) -> Option<Vec<String>> {
        match fs::read_to_string(self.0.join(REQUEST_FILE)) {
            Ok(names) => Some(names.lines().map(str::to_owned).collect()),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => {
                tracing::warn!(%error, "cannot read the recovery request");
                None
            }
        }
    }

    fn respond(&self, outcome: Result<String, RunError>) {
        let outcome = match outcome {
            Ok(report) => report,
            // This error's own message advises starting the node.
            Err(RunError::Membership(MembershipError::Unfit(RecoveryError::MajorityIsThere {
                there,
                voters,
            }))) => {
                format!("{FAILURE_PREFIX}no recovery is needed: {there} of {voters} voters are available")
            }
            Err(error) => format!("{FAILURE_PREFIX}{error}"),
        };
        tracing::warn!(outcome, "handled a request to recover the Raft majority");
        let written = fs::write(self.0.join(OUTCOME_FILE), outcome);
        // Always delete the request, or it could succeed later, when nobody expects it.
        if let Err(error) = fs::remove_file(self.0.join(REQUEST_FILE)).and(written) {
            tracing::error!(%error, "cannot respond to the recovery request");
        }
    }
}
