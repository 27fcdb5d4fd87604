//! The `sojourn audit` command, which checks an audit log for tampering.

use serde_json::json;
use sojourn_node::audit::verify;
use sojourn_node::security::ClusterKey;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use crate::args::AuditCommand;

/// Verifies an audit log with the cluster key, and prints the range of verified lines.
pub(crate) fn run(command: AuditCommand, output: &Output) -> Result<(), CliError> {
    let AuditCommand::Verify { file, cluster_key_file } = command;
    let key = ClusterKey::read(&cluster_key_file).map_err(|error| CliError::Other(error.to_string()))?;
    let log = verify(&file, key.audit_key()).map_err(|error| CliError::Other(error.to_string()))?;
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
    if log.torn > 0 {
        output.print_line(format!(
            "{} lines are incomplete because the node stopped while writing them",
            log.torn
        ));
    }
    output.print_json(&json!({
        "first": log.first, "last": log.last, "files": log.files, "torn": log.torn, "first_is_verified": log.is_first_line_verified,
    }));
    Ok(())
}
