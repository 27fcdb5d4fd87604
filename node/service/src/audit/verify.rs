//! Checks that a log is as it was written.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use super::chain::{Chain, SealedLine, is_torn};
use super::file::older;
use sojourn_config::AUDIT_FILES_MAX;

/// A log that is whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    /// The number of its first line: more than 1 if older files are gone.
    pub first: u64,
    /// The number of its last line; 0 if there is none.
    pub last: u64,
    /// Files that it is in.
    pub files: u32,
    /// Ends of lines that are missing, since a process ended while it wrote.
    pub torn: u64,
    /// False only for a rotated log of an earlier release, whose first line has nothing to be checked against.
    pub first_is_verified: bool,
}

/// A log that is not.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// It cannot be read.
    #[error("cannot read {path}: {error}")]
    Unreadable {
        /// The file.
        path: String,
        /// Why.
        error: std::io::Error,
    },
    /// A line was changed, left out or added, or the log was written with another cluster key.
    #[error(
        "{path}, line {line}: the entry does not chain to the previous one; the log was modified or belongs \
         to another cluster"
    )]
    Changed {
        /// The file.
        path: String,
        /// The line, from 1.
        line: u64,
    },
}

/// Reads the log that ends in a file, older files first.
///
/// # Errors
/// It cannot be read, or is not as it was written.
pub fn verify(path: &Path, key: [u8; 32]) -> Result<Verified, VerifyError> {
    // A gap in the numbers must not hide the files behind it.
    let older_files = (1..AUDIT_FILES_MAX).rev().map(|place| older(path, place)).filter(|path| path.exists());
    let paths: Vec<PathBuf> = older_files.chain([path.to_owned()]).collect();
    let verified =
        Verified { first: 0, last: 0, files: paths.len() as u32, torn: 0, first_is_verified: true };
    let mut verifier = Verifier { chain: Chain::new(key, ""), verified, unproven: None };
    for path in &paths {
        verifier.read(path)?;
    }
    verifier.finish()
}

struct Verifier {
    chain: Chain,
    verified: Verified,
    /// The error for a line that only format 1 allows, until an authentic line shows that the log has this format.
    unproven: Option<VerifyError>,
}

impl Verifier {
    fn read(&mut self, path: &Path) -> Result<(), VerifyError> {
        let unreadable = |error| VerifyError::Unreadable { path: path.display().to_string(), error };
        let mut file = BufReader::new(File::open(path).map_err(unreadable)?);
        let mut bytes = Vec::new();
        for line in 1.. {
            bytes.clear();
            if file.read_until(b'\n', &mut bytes).map_err(unreadable)? == 0 {
                break;
            }
            self.check(&bytes, || VerifyError::Changed { path: path.display().to_string(), line })?;
        }
        Ok(())
    }

    fn check(&mut self, bytes: &[u8], changed: impl Fn() -> VerifyError) -> Result<(), VerifyError> {
        let text = bytes.strip_suffix(b"\n").unwrap_or(bytes);
        let Some(line) = SealedLine::parse(text) else {
            if !is_torn(text) {
                return Err(changed());
            }
            self.verified.torn += u64::from(!text.is_empty());
            // A node may be writing the very last line right now.
            if text.len() < bytes.len() {
                self.unproven.get_or_insert_with(changed);
            }
            return Ok(());
        };
        let is_first = self.verified.first == 0;
        if is_first {
            self.verified.first = line.number;
        }
        let is_authentic = if is_first { self.chain.begin(&line) } else { self.chain.follow(&line) };
        if is_authentic {
            let proves_format_1 = line.is_format_1() || line.after_format_1;
            return self.unproven.take().filter(|_| !proves_format_1).map_or(Ok(()), Err);
        }
        if !(is_first && line.is_format_1() && line.number > 1) {
            return Err(changed());
        }
        self.verified.first_is_verified = false;
        self.unproven.get_or_insert_with(changed);
        Ok(())
    }

    fn finish(self) -> Result<Verified, VerifyError> {
        let verified = Verified { last: self.chain.number, ..self.verified };
        let has_authentic_line = verified.first_is_verified || verified.last > verified.first;
        match self.unproven {
            Some(error) if !(self.chain.ends_in_format_1 && has_authentic_line) => Err(error),
            _ => Ok(verified),
        }
    }
}
