//! The CLI's error type, and the exit code of each kind of error.

use std::io;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};
use sojourn_client::Partial;

/// The error reason that a node returns for an unknown session.
const SESSION_NOT_FOUND_REASON: &str = "SESSION_NOT_FOUND";

/// The error of a failed command. The variant determines the exit code:
///
/// - 1: general failure
/// - 2: invalid usage
/// - 3: the cluster is unreachable, or the request timed out
/// - 4: the cluster rejected the request
/// - 5: the change was accepted, but has not yet reached all of the requested replicas or regions
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// The arguments are invalid.
    #[error("{0}")]
    Usage(String),
    /// The cluster does not exist or cannot be reached.
    #[error("{0}")]
    ClusterUnreachable(String),
    /// The request timed out. If it was a write, it may still have been applied.
    #[error("{0}")]
    TimedOut(String),
    /// The cluster rejected the request.
    #[error("{message}")]
    RejectedByCluster {
        /// The machine-readable error reason, such as `SESSION_NOT_FOUND`.
        reason: String,
        /// The human-readable error message.
        message: String,
    },
    /// A write was applied, but too few replicas confirmed it in time.
    #[error("{0}")]
    PartialSuccess(Box<Partial>),
    /// A revocation was accepted, but some of the regions that the command waited for have not applied it.
    #[error("{0}")]
    RevocationPending(String),
    /// A membership change was accepted, but was still in progress when the command stopped waiting.
    #[error("{0}")]
    MembershipChangeInProgress(String),
    /// An I/O operation failed.
    #[error("{failed_operation}: {source}")]
    Io {
        /// A description of the failed operation, such as "cannot read FILE".
        failed_operation: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The command's health or consistency checks found a problem, and it has already printed the details.
    #[error("{0}")]
    ChecksFailed(String),
    /// A failure that no other variant covers.
    #[error("{0}")]
    Other(String),
}

impl CliError {
    /// Wraps an I/O error with a description of the failed operation.
    pub fn from_io_error(description: impl Into<String>, source: io::Error) -> Self {
        Self::Io { failed_operation: description.into(), source }
    }

    /// Wraps an I/O error with a description of the failed operation and the path of the file.
    pub fn from_file_error(description: &str, path: &Path, source: io::Error) -> Self {
        Self::from_io_error(format!("{description} {}", path.display()), source)
    }

    /// Returns the process exit code for this error.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) => 2,
            Self::ClusterUnreachable(_) | Self::TimedOut(_) => 3,
            Self::RejectedByCluster { .. } => 4,
            Self::PartialSuccess(_) | Self::RevocationPending(_) | Self::MembershipChangeInProgress(_) => 5,
            Self::Io { .. } | Self::ChecksFailed(_) | Self::Other(_) => 1,
        }
    }

    /// Returns the error as a JSON object with one key. The key is `partial` for `PartialSuccess` and
    /// `RevocationPending`, and `error` for all other variants.
    pub(crate) fn to_json(&self) -> Json {
        let mut fields = json!({ "reason": self.reason_code(), "message": self.to_string() });
        let partial = match self {
            Self::PartialSuccess(partial) => partial,
            Self::RevocationPending(_) => return json!({ "partial": fields }),
            _ => return json!({ "error": fields }),
        };
        fields["applied_regions"] = json!(partial.applied);
        fields["pending_regions"] = json!(partial.pending);
        fields["causal_token"] = STANDARD.encode(partial.token.as_bytes()).into();
        if let Some(id) = &partial.new_id {
            fields["session_id"] = id.reveal().into();
        }
        json!({ "partial": fields })
    }

    /// Rewrites a "session not found" error to name the namespace and region that were searched, and to
    /// suggest a fix. Returns other errors unchanged.
    pub fn with_not_found_hint(self, namespace: &str, region: &str) -> Self {
        let Self::RejectedByCluster { reason, message } = self else { return self };
        if reason != SESSION_NOT_FOUND_REASON {
            return Self::RejectedByCluster { reason, message };
        }
        let message = format!(
            "session not found in namespace {namespace}, in region {region} or any other: the ID is unknown \
             or the session has expired. If it is in another namespace, pass --namespace NAME (`sojourn \
             namespace list` shows all namespaces)"
        );
        Self::RejectedByCluster { reason, message }
    }

    /// Returns the machine-readable reason for the JSON output, such as `TIMED_OUT`.
    pub(crate) fn reason_code(&self) -> &str {
        match self {
            Self::Usage(_) => "USAGE",
            Self::ClusterUnreachable(_) => "UNREACHABLE",
            Self::TimedOut(_) => "TIMED_OUT",
            Self::RejectedByCluster { reason, .. } => reason,
            Self::PartialSuccess(partial) => &partial.details.reason,
            Self::RevocationPending(_) => "NOT_APPLIED_YET",
            Self::MembershipChangeInProgress(_) => "UNFINISHED",
            Self::Io { .. } => "IO",
            Self::ChecksFailed(_) => "CHECKS_FAILED",
            Self::Other(_) => "FAILED",
        }
    }
}

/// Formats a client error. For an invalid argument or an exceeded limit, appends the name of the offending
/// item if the node reported one.
fn format_client_error(error: &sojourn_client::Error) -> String {
    use sojourn_client::Error::{InvalidArgument, LimitExceeded};
    match error {
        InvalidArgument(details) | LimitExceeded(details) => match details.metadata.get("name") {
            Some(name) => format!("{error}: {name:?}"),
            None => error.to_string(),
        },
        _ => error.to_string(),
    }
}

impl From<sojourn_client::Error> for CliError {
    fn from(error: sojourn_client::Error) -> Self {
        match error {
            // A reason means that a node did respond, and its message describes what is unavailable.
            sojourn_client::Error::Unavailable(details) if !details.reason.is_empty() => {
                Self::ClusterUnreachable(details.to_string())
            }
            sojourn_client::Error::Unavailable(_) => Self::ClusterUnreachable(format!(
                "no node could be reached: {error}; check that the cluster is running and reachable"
            )),
            sojourn_client::Error::DeadlineExceeded => Self::TimedOut(error.to_string()),
            sojourn_client::Error::Partial(partial) => Self::PartialSuccess(partial),
            sojourn_client::Error::Config(error) => Self::Usage(error.to_string()),
            other => Self::RejectedByCluster {
                reason: other.reason().to_owned(),
                message: format_client_error(&other),
            },
        }
    }
}
