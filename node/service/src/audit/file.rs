//! The files of the log: `NAME` is written, `NAME.1` is the one before it, and so on.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use super::AuditConfig;
use super::chain::{Chain, Entry, SealedLine, is_torn};

/// How much of a file's end is read first. Earlier releases could write longer lines.
const TAIL_BYTES: u64 = 64 << 10;

/// The file that is written.
pub(super) struct LogFile {
    config: AuditConfig,
    file: Option<File>,
    chain: Chain,
    /// The file has a sealed line, so the next one need not repeat the previous seal.
    has_line: bool,
    /// A torn line was removed at the start, and the log does not report that yet.
    pub(super) has_lost_line: bool,
}

/// The file before the newest one by so many places.
pub(super) fn older(path: &Path, places: u32) -> PathBuf {
    if places == 0 {
        return path.to_owned();
    }
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{places}"));
    name.into()
}

impl LogFile {
    /// Opens the newest file, and finds the place after its last line.
    pub(super) fn open(config: &AuditConfig, chain: Chain) -> Result<Self, String> {
        let mut log =
            Self { config: config.clone(), file: None, chain, has_line: false, has_lost_line: false };
        log.resume().map_err(|error| {
            format!("cannot write the audit log {} (audit.file): {error}", config.file.display())
        })?;
        Ok(log)
    }

    fn resume(&mut self) -> io::Result<()> {
        self.reopen()?;
        let mut has_torn_lines = false;
        for place in 0..=self.config.files_max {
            let path = older(&self.config.file, place);
            let tail = match Tail::read(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => break,
                tail => tail?,
            };
            self.repair(&path, &tail)?;
            has_torn_lines |= tail.has_torn_lines;
            if let Some(line) = tail.last_line.as_deref().and_then(SealedLine::parse) {
                self.chain.resume(&line);
                self.has_line = place == 0;
                break;
            }
        }
        self.chain.ends_in_format_1 |= has_torn_lines;
        Ok(())
    }

    /// Makes a file end with a line break.
    fn repair(&mut self, path: &Path, tail: &Tail) -> io::Result<()> {
        let open = || OpenOptions::new().append(true).open(path);
        match tail.end {
            End::LineBreak => Ok(()),
            End::WholeLine => open()?.write_all(b"\n"),
            End::TornLine { starts_at } => {
                self.has_lost_line = true;
                open()?.set_len(starts_at)
            }
        }
    }

    /// Adds lines for all of the entries or for none.
    pub(super) fn append(&mut self, entries: &[Entry]) -> io::Result<()> {
        let mut bytes = self.file()?.metadata()?.len();
        let (mut text, mut chain) = self.seal(entries, bytes == 0 || !self.has_line);
        if bytes > 0 && bytes + text.len() as u64 > self.config.file_bytes_max {
            self.rotate()?;
            bytes = 0;
            (text, chain) = self.seal(entries, true);
        }
        let file = self.file()?;
        if let Err(error) = file.write_all(text.as_bytes()) {
            // What got there is taken back, so that the same lines can be written again.
            let _ = file.set_len(bytes);
            self.file = None;
            return Err(error);
        }
        self.chain = chain;
        self.has_line = true;
        Ok(())
    }

    fn seal(&self, entries: &[Entry], starts_file: bool) -> (String, Chain) {
        let mut chain = self.chain.clone();
        let lines =
            entries.iter().enumerate().map(|(index, entry)| chain.line(entry, starts_file && index == 0));
        (lines.collect(), chain)
    }

    fn file(&mut self) -> io::Result<&mut File> {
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

    fn rotate(&mut self) -> io::Result<()> {
        if let Some(file) = self.file.take() {
            file.sync_data()?;
        }
        let path = &self.config.file;
        for place in (0..self.config.files_max.saturating_sub(1)).rev() {
            match std::fs::rename(older(path, place), older(path, place + 1)) {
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

/// The end of a file.
struct Tail {
    /// The last sealed line.
    last_line: Option<Vec<u8>>,
    /// Torn lines with a line break follow it, as format 1 left them.
    has_torn_lines: bool,
    end: End,
}

enum End {
    LineBreak,
    /// Only the line break is missing.
    WholeLine,
    TornLine {
        starts_at: u64,
    },
}

impl Tail {
    fn read(path: &Path) -> io::Result<Self> {
        let mut file = File::open(path)?;
        let length = file.metadata()?.len();
        let mut window = TAIL_BYTES;
        loop {
            let start = length.saturating_sub(window);
            let mut bytes = Vec::new();
            file.seek(SeekFrom::Start(start))?;
            file.read_to_end(&mut bytes)?;
            let mut lines: Vec<&[u8]> = bytes.split(|byte| *byte == b'\n').collect();
            if start > 0 {
                // The window may start within a line.
                lines.remove(0);
            }
            let tail = Self::of(&lines, length)?;
            if tail.last_line.is_some() || start == 0 {
                return Ok(tail);
            }
            window *= 2;
        }
    }

    /// The last of `lines` is what follows the last line break of a file of `length` bytes.
    fn of(lines: &[&[u8]], length: u64) -> io::Result<Self> {
        let last_sealed = lines.iter().rposition(|line| SealedLine::parse(line).is_some());
        let rest = &lines[last_sealed.map_or(0, |index| index + 1)..];
        if !rest.iter().all(|line| is_torn(line)) {
            let problem = "its last line is not an audit log entry; move the file away to start a new log";
            return Err(io::Error::new(io::ErrorKind::InvalidData, problem));
        }
        let end = match rest.last() {
            None => End::WholeLine,
            Some([]) => End::LineBreak,
            Some(torn) => End::TornLine { starts_at: length - torn.len() as u64 },
        };
        Ok(Self {
            last_line: last_sealed.map(|index| lines[index].to_vec()),
            has_torn_lines: rest.len() > 1,
            end,
        })
    }
}
