//! Verifies that an audit log has not been tampered with.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use super::chain::{HashChain, ParsedLine, is_torn_line};
use super::file::rotated_path;
use sojourn_config::AUDIT_FILE_COUNT_UPPER_BOUND;

/// A summary of an audit log that passed verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedLog {
    /// The number of the log's first line. It is greater than 1 if older files have been deleted.
    pub first: u64,
    /// The line number of the last entry in the audit log, or 0 if the log is empty.
    pub last: u64,
    /// The number of files that the log spans.
    pub files: u32,
    /// The number of incomplete lines, which a process leaves if it stops during a write.
    pub torn: u64,
    /// Whether the log's first line was verified. This is `false` if older files were deleted and the line
    /// has format version 1, which omits the previous line's hash.
    pub is_first_line_verified: bool,
}

/// The reason why an audit log failed verification.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// A log file cannot be read.
    #[error("cannot read {path}: {error}")]
    Unreadable {
        /// The path of the log file.
        path: String,
        /// The underlying I/O error.
        error: std::io::Error,
    },
    /// A line was edited, removed or inserted, or the log was written with a different cluster key.
    #[error(
        "{path}, line {line}: the entry does not chain to the previous one; the log was modified or belongs \
         to another cluster, or the key file is from before a rotation"
    )]
    Changed {
        /// The path of the log file.
        path: String,
        /// The line number within the file, starting at 1.
        line: u64,
    },
}

/// Verifies the audit log at `path` and its rotated files, from oldest to newest.
///
/// # Errors
/// Fails if a file cannot be read, or if the log has been modified.
pub fn verify(path: &Path, key: [u8; 32]) -> Result<VerifiedLog, VerifyError> {
    verify_audit_log(path, &[key]).map(|(log, _)| log)
}

/// Like [`verify`], with the keys of all cluster keys, oldest first. Also returns the index of the last line's key.
///
/// # Errors
/// Also fails if a line has an older key than the line before it. A leaked key therefore cannot change or follow a line
/// with a newer one.
pub fn verify_audit_log(path: &Path, keys: &[[u8; 32]]) -> Result<(VerifiedLog, usize), VerifyError> {
    // Check every index instead of stopping at the first missing one, so that deleting a file cannot hide the
    // older ones.
    let older_files = (1..AUDIT_FILE_COUNT_UPPER_BOUND)
        .rev()
        .map(|index| rotated_path(path, index))
        .filter(|path| path.exists());
    let paths: Vec<PathBuf> = older_files.chain([path.to_owned()]).collect();
    let summary =
        VerifiedLog { first: 0, last: 0, files: paths.len() as u32, torn: 0, is_first_line_verified: true };
    let mut verifier = AuditLogVerifier {
        chain: HashChain::new([0; 32], ""),
        keys,
        key_index: 0,
        summary,
        deferred_error: None,
    };
    for path in &paths {
        verifier.verify_file(path)?;
    }
    let key_index = verifier.key_index;
    verifier.finish().map(|log| (log, key_index))
}

struct AuditLogVerifier<'a> {
    chain: HashChain,
    keys: &'a [[u8; 32]],
    key_index: usize,
    summary: VerifiedLog,
    /// An error that is held back until the audit log's format version is known. Version 1 allows some
    /// defects, such as an incomplete line, so the error is dropped if an authenticated line proves that the
    /// log used version 1.
    deferred_error: Option<VerifyError>,
}

impl AuditLogVerifier<'_> {
    fn verify_file(&mut self, path: &Path) -> Result<(), VerifyError> {
        let unreadable = |error| VerifyError::Unreadable { path: path.display().to_string(), error };
        let mut file = BufReader::new(File::open(path).map_err(unreadable)?);
        let mut bytes = Vec::new();
        for line in 1.. {
            bytes.clear();
            if file.read_until(b'\n', &mut bytes).map_err(unreadable)? == 0 {
                break;
            }
            self.verify_line(&bytes, || VerifyError::Changed { path: path.display().to_string(), line })?;
        }
        Ok(())
    }

    fn verify_line(
        &mut self,
        bytes: &[u8],
        tamper_error: impl Fn() -> VerifyError,
    ) -> Result<(), VerifyError> {
        let text = bytes.strip_suffix(b"\n").unwrap_or(bytes);
        let Some(line) = ParsedLine::parse(text) else {
            if !is_torn_line(text) {
                return Err(tamper_error());
            }
            self.summary.torn += u64::from(!text.is_empty());
            // A torn line without a line break is accepted, because a node may be writing it right now. Only
            // format 1 allows a torn line with a line break.
            if text.len() < bytes.len() {
                self.deferred_error.get_or_insert_with(tamper_error);
            }
            return Ok(());
        };
        let is_first = self.summary.first == 0;
        if is_first {
            self.summary.first = line.line_number;
        }
        if self.advance_chain(&line, is_first) {
            let proves_format_1 = line.has_format_v1() || line.follows_format_v1_lines;
            return self.deferred_error.take().filter(|_| !proves_format_1).map_or(Ok(()), Err);
        }
        // The only line that may fail verification is the first line of a rotated format 1 log, which lacks
        // the previous line's MAC.
        if !(is_first && line.has_format_v1() && line.line_number > 1) {
            return Err(tamper_error());
        }
        self.summary.is_first_line_verified = false;
        self.deferred_error.get_or_insert_with(tamper_error);
        Ok(())
    }

    /// Returns whether the current key or a newer one authenticates `line`.
    fn advance_chain(&mut self, line: &ParsedLine<'_>, is_first: bool) -> bool {
        for (index, key) in self.keys.iter().enumerate().skip(self.key_index) {
            let mut chain = self.chain.clone();
            chain.hash_key = *key;
            let is_authentic =
                if is_first { chain.verify_first_line(line) } else { chain.verify_next_line(line) };
            if is_authentic {
                self.chain = chain;
                self.key_index = index;
                return true;
            }
        }
        self.chain.resume_after_line(line);
        false
    }

    fn finish(self) -> Result<VerifiedLog, VerifyError> {
        let verified = VerifiedLog { last: self.chain.last_line_number, ..self.summary };
        let has_authentic_line = verified.is_first_line_verified || verified.last > verified.first;
        match self.deferred_error {
            Some(error) if !(self.chain.last_line_has_format_v1 && has_authentic_line) => Err(error),
            _ => Ok(verified),
        }
    }
}
