//! The operator's copy of a key file, and the note next to it from which an interrupted rotation resumes.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use rand::Rng;
use serde::{Deserialize, Serialize};
use sojourn_node::internal::{KeyFile, KeyKind};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;

pub(super) struct WorkingCopy {
    pub(super) path: PathBuf,
    note_path: PathBuf,
    kind: KeyKind,
}

/// Records since when all nodes have a step. It contains no secret, and losing it only restarts a waiting period.
#[derive(Serialize, Deserialize)]
pub(super) struct ProgressNote {
    /// The fingerprint of the key that the rotation introduces.
    new_key: String,
    pub(super) is_new_key_active: bool,
    pub(super) confirmed_at_ms: u64,
}

impl WorkingCopy {
    pub(super) fn new(path: &Path, kind: KeyKind, kind_name: &str) -> Result<Self, CliError> {
        // Replacing a symbolic link would leave its target unchanged.
        let path =
            path.canonicalize().map_err(|error| CliError::from_file_error("cannot read", path, error))?;
        let mut note_path = path.clone().into_os_string();
        note_path.push(format!(".{kind_name}-rotation"));
        Ok(Self { path, note_path: note_path.into(), kind })
    }

    pub(super) fn read(&self) -> Result<KeyFile, CliError> {
        KeyFile::read(&self.path).map_err(|error| CliError::Other(error.to_string()))
    }

    /// Writes the step after `confirmed`. Returns `false` if the rotation of another key has changed the file first.
    pub(super) fn advance(&self, confirmed: &KeyFile) -> Result<bool, CliError> {
        let cannot_write = |error| CliError::from_file_error("cannot write", &self.path, error);
        let directory = File::open(self.path.parent().unwrap_or(Path::new("/"))).map_err(cannot_write)?;
        directory.lock().map_err(cannot_write)?;
        if self.read()?.summary() != confirmed.summary() {
            return Ok(false);
        }
        let next = confirmed.advance(self.kind, host::new_rng().random()).map_err(|error| {
            CliError::Other(format!("cannot add a key to {}: {error}", self.path.display()))
        })?;
        // The new key must be durable before any node uses it.
        replace_file(&self.path, &next.to_text())
            .and_then(|()| directory.sync_all())
            .map_err(cannot_write)?;
        Ok(true)
    }

    /// Returns the note of the rotation that introduces the newest key in `file`.
    pub(super) fn read_note(&self, file: &KeyFile) -> Option<ProgressNote> {
        let note: ProgressNote = serde_json::from_slice(&fs::read(&self.note_path).ok()?).ok()?;
        (note.new_key == self.newest_key(file)).then_some(note)
    }

    /// Returns since when all nodes have the step in `file`, and records the current time if that is news.
    pub(super) fn confirm_step(&self, file: &KeyFile, is_new_key_active: bool) -> Result<u64, CliError> {
        if let Some(note) = self.read_note(file).filter(|note| note.is_new_key_active == is_new_key_active) {
            return Ok(note.confirmed_at_ms);
        }
        let note = ProgressNote {
            new_key: self.newest_key(file),
            is_new_key_active,
            confirmed_at_ms: host::now_unix_ms(),
        };
        fs::write(&self.note_path, serde_json::json!(note).to_string())
            .map_err(|error| CliError::from_file_error("cannot write", &self.note_path, error))?;
        Ok(note.confirmed_at_ms)
    }

    pub(super) fn remove_note(&self) -> Result<(), CliError> {
        match fs::remove_file(&self.note_path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(CliError::from_file_error("cannot remove", &self.note_path, error))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn newest_key(&self, file: &KeyFile) -> String {
        file.entries(self.kind)
            .last()
            .and_then(|entry| entry.fingerprint())
            .map(String::from)
            .unwrap_or_default()
    }
}

/// Replaces a file atomically. It keeps its owner and mode, because a node may be reading this very file.
fn replace_file(path: &Path, text: &str) -> io::Result<()> {
    let old = fs::metadata(path)?;
    let mut new = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(Path::new("/")))?;
    fchown(new.as_file(), Some(old.uid()), Some(old.gid()))?;
    new.as_file().set_permissions(old.permissions())?;
    new.write_all(text.as_bytes())?;
    new.as_file().sync_all()?;
    new.persist(path).map(drop).map_err(|error| error.error)
}
