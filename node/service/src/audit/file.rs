//! Writes and rotates the audit log files. `NAME` is the current file, `NAME.1` is the previous one, and so
//! on.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use super::AuditConfig;
use super::chain::{HashChain, ParsedLine, is_torn_line};
use super::record::AuditRecord;

/// The number of bytes that are first read from the end of a file to find its last line. More are read if
/// needed, because earlier releases could write longer lines.
const INITIAL_TAIL_READ_BYTES: u64 = 64 << 10;

/// The writer for the current audit log file.
pub(super) struct AuditFileWriter {
    config: AuditConfig,
    file: Option<File>,
    chain: HashChain,
    /// Whether the current file already has a complete line. If not, the next line must include the previous
    /// line's hash, so that the file can be verified without older files.
    current_file_has_complete_line: bool,
    /// Whether the file ended with an incomplete line from a crash, which was removed when the file was
    /// opened. If so, the audit log records that one entry was lost.
    pub(super) has_removed_torn_line: bool,
}

/// Returns the path of the rotated file with this `index`. Index 0 is the current file.
pub(super) fn rotated_path(path: &Path, index: u32) -> PathBuf {
    if index == 0 {
        return path.to_owned();
    }
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{index}"));
    name.into()
}

impl AuditFileWriter {
    /// Opens the current file, and resumes the hash chain after the log's last line.
    pub(super) fn open(config: &AuditConfig, chain: HashChain) -> Result<Self, String> {
        let mut log = Self {
            config: config.clone(),
            file: None,
            chain,
            current_file_has_complete_line: false,
            has_removed_torn_line: false,
        };
        log.resume_chain().map_err(|error| {
            format!("cannot write the audit log {} (audit.file): {error}", config.file.display())
        })?;
        Ok(log)
    }

    /// Sets the key that authenticates the following lines.
    pub(super) fn set_key(&mut self, key: [u8; 32]) {
        self.chain.hash_key = key;
    }

    fn resume_chain(&mut self) -> io::Result<()> {
        self.reopen()?;
        let mut has_torn_lines = false;
        // The current file may be empty after a rotation, so search the older files too.
        for index in 0..=self.config.files_max {
            let path = rotated_path(&self.config.file, index);
            let tail = match FileTail::read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                tail => tail?,
            };
            self.repair_tail(&path, &tail)?;
            has_torn_lines |= tail.has_torn_lines;
            if let Some(line) = tail.last_complete_line.as_deref().and_then(ParsedLine::parse) {
                self.chain.resume_after_line(&line);
                self.current_file_has_complete_line = index == 0;
                break;
            }
        }
        self.chain.last_line_has_format_v1 |= has_torn_lines;
        Ok(())
    }

    /// Makes a file end with a line break, by adding a missing line break or by truncating an incomplete last
    /// line.
    fn repair_tail(&mut self, path: &Path, tail: &FileTail) -> io::Result<()> {
        let open = || OpenOptions::new().append(true).open(path);
        match tail.last_line_ending {
            LastLineEnding::LineBreak => Ok(()),
            LastLineEnding::MissingLineBreak => open()?.write_all(b"\n"),
            LastLineEnding::TornLine { start_offset } => {
                self.has_removed_torn_line = true;
                open()?.set_len(start_offset)
            }
        }
    }

    /// Appends a line for each entry, rotating the file first if needed. Either all lines are written, or
    /// none.
    pub(super) fn append(&mut self, entries: &[AuditRecord]) -> io::Result<()> {
        let mut file_bytes = self.ensure_open()?.metadata()?.len();
        let (mut text, mut chain) =
            self.format_chained_lines(entries, file_bytes == 0 || !self.current_file_has_complete_line);
        if file_bytes > 0 && file_bytes + text.len() as u64 > self.config.file_bytes_max {
            self.rotate_files()?;
            file_bytes = 0;
            // Format the entries again, because the first line of a new file must include the previous line's
            // MAC.
            (text, chain) = self.format_chained_lines(entries, true);
        }
        let file = self.ensure_open()?;
        if let Err(error) = file.write_all(text.as_bytes()) {
            // Truncate any partial write, so that the same lines can be retried.
            let _ = file.set_len(file_bytes);
            self.file = None;
            return Err(error);
        }
        self.chain = chain;
        self.current_file_has_complete_line = true;
        Ok(())
    }

    /// Formats `entries` as hash-chained lines, and returns the lines and the advanced chain. Works on a copy
    /// of the chain, so that a failed write leaves `self.chain` unchanged.
    fn format_chained_lines(&self, entries: &[AuditRecord], starts_file: bool) -> (String, HashChain) {
        let mut chain = self.chain.clone();
        let lines = entries
            .iter()
            .enumerate()
            .map(|(index, entry)| chain.append_line(entry, starts_file && index == 0));
        (lines.collect(), chain)
    }

    fn ensure_open(&mut self) -> io::Result<&mut File> {
        match self.file.take() {
            Some(file) => Ok(self.file.insert(file)),
            None => self.reopen(),
        }
    }

    fn reopen(&mut self) -> io::Result<&mut File> {
        let mut options = OpenOptions::new();
        options.create(true).append(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        Ok(self.file.insert(options.open(&self.config.file)?))
    }

    fn rotate_files(&mut self) -> io::Result<()> {
        if let Some(file) = self.file.take() {
            file.sync_data()?;
        }
        let path = &self.config.file;
        for index in (0..self.config.files_max.saturating_sub(1)).rev() {
            match std::fs::rename(rotated_path(path, index), rotated_path(path, index + 1)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        if self.config.files_max <= 1 {
            std::fs::remove_file(path)?;
        }
        self.reopen().map(drop)
    }
}

/// The state of the end of an audit log file: its last complete line, and any incomplete lines after it.
struct FileTail {
    /// The last complete line, or `None` if the file has no complete line.
    last_complete_line: Option<Vec<u8>>,
    /// Whether the last complete line is followed by lines that were cut short, but still end with a line
    /// break. Only the legacy log format (version 1) left such lines after a crash.
    has_torn_lines: bool,
    last_line_ending: LastLineEnding,
}

enum LastLineEnding {
    LineBreak,
    /// The last line is complete except for its line break.
    MissingLineBreak,
    TornLine {
        start_offset: u64,
    },
}

impl FileTail {
    fn read(path: &Path) -> io::Result<Self> {
        let mut file = File::open(path)?;
        let length = file.metadata()?.len();
        let mut window = INITIAL_TAIL_READ_BYTES;
        loop {
            let start = length.saturating_sub(window);
            let mut bytes = Vec::new();
            file.seek(SeekFrom::Start(start))?;
            file.read_to_end(&mut bytes)?;
            let mut lines: Vec<&[u8]> = bytes.split(|byte| *byte == b'\n').collect();
            if start > 0 {
                // Drop the first line, because the window may start in the middle of it.
                lines.remove(0);
            }
            let tail = Self::from_lines(&lines, length)?;
            if tail.last_complete_line.is_some() || start == 0 {
                return Ok(tail);
            }
            window *= 2;
        }
    }

    /// Finds the last complete audit log line among a file's final `lines`, and determines how the file ends.
    /// `length` is the file's size in bytes. The last element of `lines` is the text after the last line
    /// break.
    fn from_lines(lines: &[&[u8]], length: u64) -> io::Result<Self> {
        let last_complete_index = lines.iter().rposition(|line| ParsedLine::parse(line).is_some());
        let rest = &lines[last_complete_index.map_or(0, |index| index + 1)..];
        if !rest.iter().all(|line| is_torn_line(line)) {
            let problem = "its last line is not an audit log entry; move the file away to start a new log";
            return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
        }
        let last_line_ending = match rest.last() {
            None => LastLineEnding::MissingLineBreak,
            Some([]) => LastLineEnding::LineBreak,
            Some(torn) => LastLineEnding::TornLine { start_offset: length - torn.len() as u64 },
        };
        Ok(Self {
            last_complete_line: last_complete_index.map(|index| lines[index].to_vec()),
            has_torn_lines: rest.len() > 1,
            last_line_ending,
        })
    }
}
