//! The `sojourn audit` command, which checks an audit log for tampering.

use serde_json::json;
use sojourn_node::internal::service::verify_audit_log;
use sojourn_node::internal::{KeyFile, KeyKind, KeyState};
use sojourn_node::security::ClusterKey;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use crate::args::AuditCommand;

/// Verifies an audit log with the cluster key, and prints the range of verified lines.
pub(crate) fn run(command: AuditCommand, output: &Output) -> Result<(), CliError> {
    let AuditCommand::Verify { file, cluster_key_file } = command;
    let keys = KeyFile::read(&cluster_key_file).map_err(|error| CliError::Other(error.to_string()))?;
    let audit_keys: Vec<_> = keys.keys().map(ClusterKey::audit_key).collect();
    let (log, last_key) =
        verify_audit_log(&file, &audit_keys).map_err(|error| CliError::Other(error.to_string()))?;
    let ends_with_retired_key =
        keys.entries(KeyKind::Cluster).get(last_key).is_some_and(|key| key.state == KeyState::Retired);
    let first_verified = log.first + u64::from(!log.is_first_line_verified);
    output.print_line(format!(
        "verified lines {first_verified} to {} in {} files; no tampering detected",
        log.last, log.files
    ));
    if !log.is_first_line_verified {
        output.print_line(format!(
            "line {} cannot be verified: an earlier release wrote it at the start of a file",
            log.first
        ));
    }
    if ends_with_retired_key {
        output.print_line(
            "the log ends with a retired cluster key, so anyone who has that key could have written it",
        );
    }
    if log.torn > 0 {
        output.print_line(format!(
            "{} lines are incomplete because the node stopped while writing them",
            log.torn
        ));
    }
    output.print_json(&json!({
        "first": log.first, "last": log.last, "files": log.files, "torn": log.torn, "first_is_verified": log.is_first_line_verified,
        "ends_with_retired_key": ends_with_retired_key,
    }));
    Ok(())
}
