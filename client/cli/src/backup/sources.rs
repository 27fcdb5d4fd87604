//! Finds and verifies the backups and export files to restore from.

use std::path::Path;

use sojourn_client::access_types::AccessRulesSnapshot;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;
use sojourn_toolkit::progress::ProgressSpinner;

use super::access_rules;
use super::manifest::{BackupManifest, MANIFEST_FILE_NAME, file_checksum};
use super::store::{LocalCopy, Location};
use crate::export::{ExportEncryptionKey, VerifiedExportFile};

/// A backup directory or a standalone export file that has been verified and can be restored.
pub(super) struct RestoreSource {
    pub(super) location: Location,
    pub(super) export_started_at_ms: u64,
    /// The Unix time in milliseconds up to which this backup contains the logouts of all regions, or `None`
    /// if unknown.
    pub(super) includes_all_logouts_until_ms: Option<u64>,
    pub(super) files: Vec<VerifiedExportFile>,
    pub(super) access_rules: Option<AccessRulesSnapshot>,
    /// Keeps downloaded files until they are imported.
    _copies: Vec<LocalCopy>,
}

/// Finds and verifies the backups to restore. `location` may be a backup, an export file, or a directory that
/// contains several of them.
pub(super) async fn find_restore_sources(
    location: Location,
    key: &ExportEncryptionKey,
    output: &Output,
) -> Result<Vec<RestoreSource>, CliError> {
    let progress = ProgressSpinner::new(output);
    if location.is_file().await {
        return Ok(vec![verify_export_file(location, key, &progress).await?]);
    }
    let listing = location.list().await?.unwrap_or_default();
    if listing.is_complete_backup() {
        return Ok(vec![verify_backup(location, key, &progress).await?]);
    }
    if listing.is_incomplete_backup() {
        return Err(CliError::Other(format!("{location} is an incomplete backup")));
    }
    let mut sources = Vec::new();
    for backup in listing.directories.iter().map(|name| location.join(name)) {
        match backup.list().await? {
            None => {}
            Some(listing) if listing.is_incomplete_backup() => {
                output.print_note(format!("skipping the incomplete backup {backup}"));
            }
            // Any other directory without a manifest is an error: it may be the backup with the newest logouts.
            Some(_) => sources.push(verify_backup(backup, key, &progress).await?),
        }
    }
    for name in &listing.files {
        if !name.starts_with('.') && Path::new(name).extension().is_some_and(|it| it == "sojourn") {
            sources.push(verify_export_file(location.join(name), key, &progress).await?);
        }
    }
    if sources.is_empty() {
        return Err(CliError::Other(format!("{location} contains no backups or .sojourn files")));
    }
    Ok(sources)
}

async fn verify_export_file(
    location: Location,
    key: &ExportEncryptionKey,
    progress: &ProgressSpinner,
) -> Result<RestoreSource, CliError> {
    let copy = location.fetch(progress).await?;
    progress.set_message(format!("checking {location}"));
    let file = VerifiedExportFile::verify(&copy.path, key)?;
    Ok(RestoreSource {
        location,
        export_started_at_ms: file.header.began_at_ms,
        includes_all_logouts_until_ms: None,
        files: vec![file],
        access_rules: None,
        _copies: vec![copy],
    })
}

async fn verify_backup(
    location: Location,
    key: &ExportEncryptionKey,
    progress: &ProgressSpinner,
) -> Result<RestoreSource, CliError> {
    let manifest_file = location.join(MANIFEST_FILE_NAME);
    let unusable = |problem: String| CliError::Other(format!("cannot use {manifest_file}: {problem}"));
    let text = manifest_file.read_text().await?.ok_or_else(|| {
        CliError::from_io_error(format!("cannot read {manifest_file}"), std::io::ErrorKind::NotFound.into())
    })?;
    let manifest = BackupManifest::parse(&text, key).map_err(|error| unusable(error.to_string()))?;
    let decrypt = |text| {
        access_rules::decrypt(text, key).ok_or_else(|| unusable("its access rules are corrupt".into()))
    };
    let access_rules = manifest.access_rules.as_deref().map(decrypt).transpose()?;
    let mut files = Vec::new();
    let mut copies = Vec::new();
    for entry in &manifest.files {
        let copy = location.join(&entry.name).fetch(progress).await?;
        progress.set_message(format!("checking {location}"));
        if file_checksum(&copy.path)? != entry.blake3_checksum {
            return Err(unusable(format!("{} is corrupt or belongs to another backup", entry.name)));
        }
        files.push(VerifiedExportFile::verify(&copy.path, key)?);
        copies.push(copy);
    }
    Ok(RestoreSource {
        location,
        export_started_at_ms: manifest.began_at_ms,
        includes_all_logouts_until_ms: manifest.includes_all_logouts_until_ms(),
        files,
        access_rules,
        _copies: copies,
    })
}
