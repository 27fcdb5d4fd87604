//! Backs up and restores the cluster's API keys, grants and Redis rules.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sojourn_client::Client;
use sojourn_client::access_types::{
    AccessRulesSnapshot, ExportAccessRulesRequest, ImportAccessRulesResponse,
};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use crate::export::ExportEncryptionKey;

/// Returns the encrypted rules for the manifest, or `None` if the cluster has none or the client may not read them.
pub(super) async fn export(
    client: &Client,
    key: &ExportEncryptionKey,
    output: &Output,
) -> Result<Option<String>, CliError> {
    let snapshot = match client.export_access_rules(ExportAccessRulesRequest {}).await {
        // Partial backups, and those of a release without such rules, must keep working.
        Err(error) if ["NOT_GRANTED", "UNSUPPORTED_REQUEST"].contains(&error.reason()) => {
            output.print_note(format!("the backup has no API keys, grants or Redis rules: {error}"));
            return Ok(None);
        }
        exported => exported?,
    };
    if snapshot.data.is_empty() {
        return Ok(None);
    }
    let encrypted = key
        .encrypt_value(snapshot.data.into())
        .map_err(|error| CliError::Other(format!("cannot encrypt the access rules: {error}")))?;
    Ok(Some(STANDARD.encode(encrypted)))
}

pub(super) fn decrypt(text: &str, key: &ExportEncryptionKey) -> Option<AccessRulesSnapshot> {
    Some(AccessRulesSnapshot { data: key.decrypt_value(&STANDARD.decode(text).ok()?).ok()?.into() })
}

/// Imports snapshots, which must be sorted newest first, so that a revoked key is never valid in between.
pub(super) async fn import(
    client: &Client,
    snapshots: impl Iterator<Item = &AccessRulesSnapshot>,
    output: &Output,
) -> Result<ImportAccessRulesResponse, CliError> {
    let mut total = ImportAccessRulesResponse::default();
    for snapshot in snapshots {
        let counts = client.import_access_rules(snapshot.clone()).await.inspect_err(|_| {
            output.print_note(
                "cannot restore the access rules; --skip-access-rules restores only the sessions",
            );
        })?;
        total.merged += counts.merged;
        total.too_old += counts.too_old;
    }
    if total.merged > 0 {
        output.print_line(format!(
            "restored {} API keys, revocations, grant lists and Redis rules",
            total.merged
        ));
    }
    if total.too_old > 0 {
        output.print_note(format!(
            "skipped {} old access rules that may have been revoked since",
            total.too_old
        ));
    }
    Ok(total)
}
