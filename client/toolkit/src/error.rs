//! What can go wrong on the command line, and the exit code of each kind.

use std::io;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value as Json, json};
use sojourn_client::Partial;

/// The reason of nodes that know no such session.
const NOT_FOUND: &str = "SESSION_NOT_FOUND";

/// A failed command. Exit codes: 1 failed, 2 wrong use, 3 cluster not reachable or no answer
/// in time, 4 refused by the cluster, 5 made, but not yet as widely as asked for.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// The arguments cannot be used as they are.
    #[error("{0}")]
    Usage(String),
    /// No cluster, or none that answers.
    #[error("{0}")]
    Unreachable(String),
    /// No answer in time; a write may be made.
    #[error("{0}")]
    NoAnswer(String),
    /// A node answered with an error.
    #[error("{message}")]
    Refused {
        /// For programs.
        reason: String,
        /// For people.
        message: String,
    },
    /// A write is made, but too few replicas have confirmed it.
    #[error("{0}")]
    Partial(Box<Partial>),
    /// A revocation is made, but regions that were waited for have not applied it.
    #[error("{0}")]
    Pending(String),
    /// A change of nodes is made, and what follows from it goes on.
    #[error("{0}")]
    Unfinished(String),
    /// The operating system refused something.
    #[error("{what}: {source}")]
    Io {
        /// What was tried.
        what: String,
        /// Why it failed.
        source: io::Error,
    },
    /// Checks failed that have already been printed.
    #[error("{0}")]
    ChecksFailed(String),
    /// Anything else.
    #[error("{0}")]
    Failed(String),
}

impl CliError {
    /// An operating system error with what was tried.
    pub fn io(what: impl Into<String>, source: io::Error) -> Self {
        Self::Io { what: what.into(), source }
    }

    /// An operating system error about one file.
    pub fn file(what: &str, path: &Path, source: io::Error) -> Self {
        Self::io(format!("{what} {}", path.display()), source)
    }

    /// The process's exit code.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Usage(_) => 2,
            Self::Unreachable(_) | Self::NoAnswer(_) => 3,
            Self::Refused { .. } => 4,
            Self::Partial(_) | Self::Pending(_) | Self::Unfinished(_) => 5,
            Self::Io { .. } | Self::ChecksFailed(_) | Self::Failed(_) => 1,
        }
    }

    /// For programs: under `partial` what is made, under `error` anything else.
    pub(crate) fn to_json(&self) -> Json {
        let mut facts = json!({ "reason": self.kind(), "message": self.to_string() });
        let partial = match self {
            Self::Partial(partial) => partial,
            Self::Pending(_) => return json!({ "partial": facts }),
            _ => return json!({ "error": facts }),
        };
        facts["applied_regions"] = json!(partial.applied);
        facts["pending_regions"] = json!(partial.pending);
        facts["causal_token"] = STANDARD.encode(partial.token.as_bytes()).into();
        if let Some(id) = &partial.new_id {
            facts["session_id"] = id.reveal().into();
        }
        json!({ "partial": facts })
    }

    /// Says of a session that is not there where it was looked for, and what to try.
    pub fn sought_in(self, namespace: &str, region: &str) -> Self {
        let Self::Refused { reason, message } = self else { return self };
        if reason != NOT_FOUND {
            return Self::Refused { reason, message };
        }
        let message = format!(
            "session not found in namespace {namespace}, in region {region} or any other: the ID is unknown \
             or the session has expired. If it is in another namespace, pass --namespace NAME (`sojourn \
             namespace list` shows all namespaces)"
        );
        Self::Refused { reason, message }
    }

    /// A word for programs.
    pub(crate) fn kind(&self) -> &str {
        match self {
            Self::Usage(_) => "USAGE",
            Self::Unreachable(_) => "UNREACHABLE",
            Self::NoAnswer(_) => "TIMED_OUT",
            Self::Refused { reason, .. } => reason,
            Self::Partial(partial) => &partial.details.reason,
            Self::Pending(_) => "NOT_APPLIED_YET",
            Self::Unfinished(_) => "UNFINISHED",
            Self::Io { .. } => "IO",
            Self::ChecksFailed(_) => "CHECKS_FAILED",
            Self::Failed(_) => "FAILED",
        }
    }
}

/// With the name of what is wrong, if it has one.
fn message(error: &sojourn_client::Error) -> String {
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
            // With a reason, a node has responded, and its message says what is unavailable.
            sojourn_client::Error::Unavailable(details) if !details.reason.is_empty() => {
                Self::Unreachable(details.to_string())
            }
            sojourn_client::Error::Unavailable(_) => Self::Unreachable(format!(
                "no node could be reached: {error}; check that the cluster is running and reachable"
            )),
            sojourn_client::Error::DeadlineExceeded => Self::NoAnswer(error.to_string()),
            sojourn_client::Error::Partial(partial) => Self::Partial(partial),
            sojourn_client::Error::Config(error) => Self::Usage(error.to_string()),
            other => Self::Refused { reason: other.reason().to_owned(), message: message(&other) },
        }
    }
}
