//! Finds and verifies the backups and export files to restore from.

use std::path::{Path, PathBuf};

use sojourn_toolkit::error::CliError;
use sojourn_toolkit::progress::Progress;

use super::manifest::{FILE_NAME, Manifest};
use crate::export::{CheckedFile, ExportKey};

/// A verified backup or standalone export file.
pub(super) struct Source {
    pub(super) path: PathBuf,
    pub(super) began_at_ms: u64,
    /// The Unix time in milliseconds up to which this source contains the logouts of all regions, or `None`
    /// if unknown.
    pub(super) logouts_until_ms: Option<u64>,
    pub(super) files: Vec<CheckedFile>,
}

/// Finds and verifies the sources at `path`, which may be a backup, an export file, or a directory that
/// contains several of them.
pub(super) fn sources(path: &Path, key: &ExportKey, progress: &Progress) -> Result<Vec<Source>, CliError> {
    if !path.is_dir() || is_backup(path) {
        return Ok(vec![check(path, key, progress)?]);
    }
    let list =
        || std::fs::read_dir(path)?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>();
    let mut paths = list().map_err(|error| CliError::file("cannot read", path, error))?;
    let is_hidden =
        |path: &Path| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    // A directory without a manifest is an error rather than skipped: it may be the backup with the newest logouts.
    let is_source =
        |path: &Path| path.is_dir() || path.extension().is_some_and(|extension| extension == "sojourn");
    paths.retain(|path| !is_hidden(path) && !path.ends_with("lost+found") && is_source(path));
    paths.sort();
    if paths.is_empty() {
        return Err(CliError::Failed(format!("{} contains no backups or .sojourn files", path.display())));
    }
    paths.iter().map(|path| check(path, key, progress)).collect()
}

fn is_backup(dir: &Path) -> bool {
    dir.join(FILE_NAME).exists()
}

fn check(path: &Path, key: &ExportKey, progress: &Progress) -> Result<Source, CliError> {
    progress.step(format!("checking {}", path.display()));
    if !path.is_dir() {
        let file = CheckedFile::check(path, key)?;
        let began_at_ms = file.header.began_at_ms;
        return Ok(Source { path: path.to_owned(), began_at_ms, logouts_until_ms: None, files: vec![file] });
    }
    let manifest = Manifest::read(path, key)?;
    let files = manifest.files.iter().map(|file| CheckedFile::check(&path.join(&file.name), key));
    Ok(Source {
        path: path.to_owned(),
        began_at_ms: manifest.began_at_ms,
        logouts_until_ms: manifest.all_logouts_until_ms(),
        files: files.collect::<Result<_, _>>()?,
    })
}
