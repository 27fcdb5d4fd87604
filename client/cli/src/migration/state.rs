//! The state file, an append-only journal of key records.
//!
//! The first line is a JSON [`Header`]. Each further line is `CHECKSUM [KEY_BASE64, RECORD]`, and replaces the
//! earlier lines of its key. A crash can leave only the last line incomplete, and such a line is ignored.

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::private_files::create_private_dir;

use super::record::{KeyRecord, Pair};

const FORMAT_VERSION: u32 = 1;
const CHECKSUM_DIGITS: usize = 16;
/// The journal is compacted once it has this many lines per key.
const LINES_PER_KEY_MAX: usize = 4;

/// The stores and keys that a state file describes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Binding {
    pub(super) addresses: Pair<String>,
    pub(super) databases: Pair<i64>,
    pub(super) prefix: String,
}

#[derive(Serialize, Deserialize)]
struct Header<B> {
    sojourn_migration_state: u32,
    binding: B,
}

impl Binding {
    /// Returns this binding's file in the user's state directory, and creates that directory.
    pub(super) fn default_path(&self) -> Result<PathBuf, CliError> {
        let variable =
            |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
        let directory = variable("XDG_STATE_HOME")
            .or_else(|| Some(variable("HOME")?.join(".local/state")))
            .ok_or_else(|| {
                CliError::Usage("neither XDG_STATE_HOME nor HOME is set; pass --state FILE".to_owned())
            })?
            .join("sojourn/migrations");
        create_private_dir(&directory)
            .map_err(|error| CliError::Other(format!("{error}; pass --state FILE")))?;
        let identity = serde_json::json!([self.addresses, self.databases, self.prefix]).to_string();
        Ok(directory.join(format!("{}.state", &blake3::hash(identity.as_bytes()).to_hex()[..16])))
    }
}

pub(super) struct State {
    path: PathBuf,
    binding: Binding,
    pub(super) records: HashMap<Bytes, KeyRecord>,
    pub(super) existed: bool,
    /// `None` until the first write, which starts with a compaction and so drops an incomplete last line.
    journal: Option<File>,
    line_count: usize,
    _lock: File,
}

impl State {
    /// Locks and loads the state. If `accepts_new_addresses` is set, only the databases and the prefix must
    /// match.
    pub(super) fn open(path: &Path, binding: Binding, accepts_new_addresses: bool) -> Result<Self, CliError> {
        let lock_path = with_suffix(path, ".lock");
        let lock = OpenOptions::new().append(true).create(true).mode(0o600).open(&lock_path);
        let lock = lock.map_err(|error| CliError::from_file_error("cannot create", &lock_path, error))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                CliError::Other(format!("another migration is using {}", path.display()))
            }
            TryLockError::Error(error) => CliError::from_file_error("cannot lock", &lock_path, error),
        })?;
        let mut state = Self {
            path: path.to_owned(),
            binding,
            records: HashMap::new(),
            existed: false,
            journal: None,
            line_count: 0,
            _lock: lock,
        };
        match File::open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            opened => opened.and_then(|file| state.load(BufReader::new(file), accepts_new_addresses)),
        }
        .map_err(|error| CliError::from_file_error("cannot use the state file", path, error))?;
        Ok(state)
    }

    fn load(&mut self, mut reader: impl BufRead, accepts_new_addresses: bool) -> io::Result<()> {
        let mut line = Vec::new();
        reader.read_until(b'\n', &mut line)?;
        let header: Header<serde_json::Value> = serde_json::from_slice(&line)
            .map_err(|_| io::Error::other("it is not a migration state file"))?;
        if header.sojourn_migration_state != FORMAT_VERSION {
            return Err(io::Error::other("it was written by a newer release"));
        }
        let stored: Binding = serde_json::from_value(header.binding)?;
        if stored.prefix != self.binding.prefix || stored.databases != self.binding.databases {
            return Err(io::Error::other("it belongs to another prefix or database"));
        }
        if stored.addresses != self.binding.addresses && !accepts_new_addresses {
            let [redis, sojourn] = stored.addresses.0;
            return Err(io::Error::other(format!(
                "it belongs to {redis} and {sojourn}; if these are the same stores, pass --addresses-changed"
            )));
        }
        self.existed = true;
        loop {
            line.clear();
            reader.read_until(b'\n', &mut line)?;
            let Some(complete) = line.strip_suffix(b"\n") else { return Ok(()) };
            let (key, record) = decode_line(complete).ok_or_else(|| io::Error::other("it is corrupt"))?;
            self.records.insert(key, record);
        }
    }

    /// Stores records durably.
    pub(super) fn save(&mut self, mut changes: Vec<(Bytes, KeyRecord)>) -> Result<(), CliError> {
        changes.retain(|(key, record)| self.records.get(key) != Some(record));
        let saved = self.append(&changes);
        self.records.extend(changes);
        saved.map_err(|error| CliError::from_file_error("cannot write the state file", &self.path, error))
    }

    fn append(&mut self, changes: &[(Bytes, KeyRecord)]) -> io::Result<()> {
        let mut journal = match self.journal.take() {
            Some(journal) if self.line_count <= self.records.len() * LINES_PER_KEY_MAX => journal,
            _ => self.compact()?,
        };
        if !changes.is_empty() {
            let mut lines = Vec::new();
            changes.iter().try_for_each(|(key, record)| encode_line(&mut lines, key, record))?;
            journal.write_all(&lines)?;
            journal.sync_data()?;
        }
        self.line_count += changes.len();
        self.journal = Some(journal);
        Ok(())
    }

    fn compact(&mut self) -> io::Result<File> {
        self.line_count = self.records.len();
        replace_private_file(&self.path, |file| {
            let header = Header { sojourn_migration_state: FORMAT_VERSION, binding: &self.binding };
            writeln!(file, "{}", serde_json::to_string(&header)?)?;
            self.records.iter().try_for_each(|(key, record)| encode_line(file, key, record))
        })
    }
}

fn encode_line(out: &mut impl Write, key: &[u8], record: &KeyRecord) -> io::Result<()> {
    let json = serde_json::to_string(&(STANDARD.encode(key), record))?;
    writeln!(out, "{} {json}", &blake3::hash(json.as_bytes()).to_hex()[..CHECKSUM_DIGITS])
}

fn decode_line(line: &[u8]) -> Option<(Bytes, KeyRecord)> {
    let (checksum, json) = str::from_utf8(line).ok()?.split_once(' ')?;
    if checksum != &blake3::hash(json.as_bytes()).to_hex()[..CHECKSUM_DIGITS] {
        return None;
    }
    let (key, record): (String, KeyRecord) = serde_json::from_str(json).ok()?;
    Some((STANDARD.decode(key).ok()?.into(), record))
}

pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Atomically and durably replaces a file with one that only its owner can read. Returns the open file.
pub(super) fn replace_private_file(
    path: &Path,
    fill: impl FnOnce(&mut BufWriter<File>) -> io::Result<()>,
) -> io::Result<File> {
    let temporary = with_suffix(path, ".new");
    match fs::remove_file(&temporary) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut writer =
        BufWriter::new(OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?);
    fill(&mut writer)?;
    let file = writer.into_inner().map_err(io::IntoInnerError::into_error)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(directory)?.sync_all()?;
    Ok(file)
}
