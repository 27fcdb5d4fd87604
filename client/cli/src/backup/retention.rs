//! Deletes the backups that `--keep` and `--keep-for` no longer cover.

use std::cmp::Reverse;
use std::time::Duration;

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

use super::manifest::{BackupManifest, MANIFEST_FILE_NAME};
use super::store::{Location, is_backup_name};
use crate::args::BackupArgs;
use crate::export::ExportEncryptionKey;

/// Applies the retention options after the backup `newest` has completed. Returns the deleted backups.
pub(super) async fn delete_expired_backups(
    parent: &Location,
    newest: &BackupManifest,
    args: &BackupArgs,
    key: &ExportEncryptionKey,
    output: &Output,
) -> Result<Vec<String>, CliError> {
    if args.keep.is_none() && args.keep_for.is_none() {
        return Ok(Vec::new());
    }
    let mut older = Vec::new();
    let mut unrelated_count = 0;
    let names = parent.list().await?.unwrap_or_default().directories;
    for name in names.into_iter().filter(|name| is_backup_name(name)) {
        let manifest = match parent.join(&name).join(MANIFEST_FILE_NAME).read_text().await {
            Ok(None) => continue,
            Ok(Some(text)) => BackupManifest::parse(&text, key).ok(),
            // One unreadable file must not stop retention permanently.
            Err(CliError::Io { .. }) => None,
            Err(error) => return Err(error),
        };
        match manifest {
            // Concurrent backups must not delete each other.
            Some(manifest) if manifest.began_at_ms >= newest.began_at_ms => {}
            Some(manifest) if supersedes(newest, &manifest) => older.push((manifest.began_at_ms, name)),
            _ => unrelated_count += 1,
        }
    }
    if unrelated_count > 0 {
        output.print_note(format!(
            "retention skipped {unrelated_count} backups that are corrupt, or are from another cluster, key file, \
             set of namespaces or an older release; delete them when you no longer need them"
        ));
    }
    older.sort_by_key(|(began_at_ms, _)| Reverse(*began_at_ms));
    let mut deleted = Vec::new();
    for (began_at_ms, name) in older.into_iter().skip(args.keep.map_or(0, |count| count.get() - 1)) {
        let age = Duration::from_millis(newest.began_at_ms - began_at_ms);
        if args.keep_for.is_some_and(|keep_for| age <= keep_for) {
            continue;
        }
        let location = parent.join(&name).to_string();
        // During a network partition, the older backup may have been read from the other side.
        if newest.includes_all_logouts_until_ms() < Some(began_at_ms) {
            output.print_note(format!("kept {location}: it may have logouts that the new backup lacks"));
            continue;
        }
        parent.delete_backup(&name).await?;
        output.print_line(format!("deleted {location}"));
        deleted.push(location);
    }
    Ok(deleted)
}

/// Returns whether `new` is a later state of everything in `old`. A rebuilt cluster has another lineage, so its
/// backups never replace those from which it has yet to be restored.
fn supersedes(new: &BackupManifest, old: &BackupManifest) -> bool {
    let Some((new_scope, old_scope)) = new.scope.as_ref().zip(old.scope.as_ref()) else { return false };
    let has_old_namespaces =
        || old.files.iter().all(|old| new.files.iter().any(|new| new.namespace == old.namespace));
    new_scope == old_scope && (new_scope.has_all_namespaces || has_old_namespaces())
}
