//! Finds and verifies the backups and export files to restore from.

use std::path::{Path, PathBuf};

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::progress::ProgressSpinner;

use super::manifest::{BackupManifest, MANIFEST_FILE_NAME};
use crate::export::{ExportEncryptionKey, VerifiedExportFile};

/// A backup directory or a standalone export file that has been verified and can be restored.
pub(super) struct RestoreSource {
    pub(super) path: PathBuf,
    pub(super) export_started_at_ms: u64,
    /// The Unix time in milliseconds up to which this backup contains the logouts of all regions, or `None`
    /// if unknown.
    pub(super) includes_all_logouts_until_ms: Option<u64>,
    pub(super) files: Vec<VerifiedExportFile>,
}

/// Finds and verifies the backups to restore. `path` may be a backup, an export file, or a directory that
/// contains several of them.
pub(super) fn find_restore_sources(
    path: &Path,
    key: &ExportEncryptionKey,
    progress: &ProgressSpinner,
) -> Result<Vec<RestoreSource>, CliError> {
    if !path.is_dir() || is_backup_dir(path) {
        return Ok(vec![verify_restore_source(path, key, progress)?]);
    }
    let list =
        || std::fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>();
    let mut paths = list().map_err(|error| CliError::from_file_error("cannot read", path, error))?;
    let is_hidden =
        |path: &Path| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    // A directory without a manifest is an error rather than skipped: it may be the backup with the newest logouts.
    let is_source =
        |path: &Path| path.is_dir() || path.extension().is_some_and(|extension| extension == "sojourn");
    paths.retain(|path| !is_hidden(path) && !path.ends_with("lost+found") && is_source(path));
    paths.sort();
    if paths.is_empty() {
        return Err(CliError::Other(format!("{} contains no backups or .sojourn files", path.display())));
    }
    paths.iter().map(|path| verify_restore_source(path, key, progress)).collect()
}

fn is_backup_dir(dir: &Path) -> bool {
    dir.join(MANIFEST_FILE_NAME).exists()
}

fn verify_restore_source(
    path: &Path,
    key: &ExportEncryptionKey,
    progress: &ProgressSpinner,
) -> Result<RestoreSource, CliError> {
    progress.set_message(format!("checking {}", path.display()));
    if !path.is_dir() {
        let file = VerifiedExportFile::verify(path, key)?;
        let export_started_at_ms = file.header.began_at_ms;
        return Ok(RestoreSource {
            path: path.to_owned(),
            export_started_at_ms,
            includes_all_logouts_until_ms: None,
            files: vec![file],
        });
    }
    let manifest = BackupManifest::read_and_verify(path, key)?;
    let files = manifest.files.iter().map(|file| VerifiedExportFile::verify(&path.join(&file.name), key));
    Ok(RestoreSource {
        path: path.to_owned(),
        export_started_at_ms: manifest.began_at_ms,
        includes_all_logouts_until_ms: manifest.includes_all_logouts_until_ms(),
        files: files.collect::<Result<_, _>>()?,
    })
}
