//! The errors of a migration.

use redis::{ErrorKind, RedisError};
use sojourn_toolkit::error::CliError;

/// The error codes with which a server asks its clients to try again.
const TRANSIENT_CODES: [&str; 7] =
    ["LOADING", "TRYAGAIN", "CLUSTERDOWN", "MASTERDOWN", "READONLY", "BUSY", "NOREPLICAS"];

#[derive(Debug, thiserror::Error)]
pub(super) enum MigrationError {
    /// Reconnecting may help.
    #[error("{0}")]
    Unavailable(String),
    #[error("interrupted before the pass was complete")]
    Interrupted,
    #[error(transparent)]
    Fatal(#[from] CliError),
}

pub(super) type MigrationResult<T> = Result<T, MigrationError>;

impl MigrationError {
    pub(super) fn fatal(message: impl Into<String>) -> Self {
        Self::Fatal(CliError::Other(message.into()))
    }

    pub(super) fn unexpected_reply(command: &str) -> Self {
        Self::fatal(format!("unexpected reply to {command}"))
    }

    pub(super) fn from_connection_error(server: &str, error: &RedisError) -> Self {
        match error.kind() {
            // The parser's message can quote the received data.
            ErrorKind::Parse => Self::Unavailable(format!("{server}: the reply is incomplete or invalid")),
            _ => Self::Unavailable(format!("{server}: {error}")),
        }
    }

    pub(super) fn from_error_reply(server: &str, command: &str, code: &str, details: &str) -> Self {
        // Servers quote key names and arguments, which contain session IDs.
        let details = details.split(['\'', '`', '"']).next().unwrap_or_default().trim_end();
        let message = format!("{server} rejected {command}: {code} {details}");
        if TRANSIENT_CODES.contains(&code) || details.starts_with("max number of clients") {
            Self::Unavailable(message)
        } else if command.starts_with("SOJOURN.") && details.starts_with("unknown command") {
            Self::fatal(format!(
                "{server} has no {command} command: it is not a Sojourn node, or needs an upgrade"
            ))
        } else {
            Self::fatal(message)
        }
    }
}

impl From<MigrationError> for CliError {
    fn from(error: MigrationError) -> Self {
        match error {
            MigrationError::Unavailable(message) => Self::ClusterUnreachable(message),
            MigrationError::Interrupted => Self::Other(error.to_string()),
            MigrationError::Fatal(error) => error,
        }
    }
}
