//! Creates and reads the backup key, which encrypts exports and backups.

use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rand::Rng;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;

use super::error::{ExportFileError, export_file_error_to_cli_error};

/// The 32-byte secret key that encrypts exports and backups.
pub(crate) struct ExportEncryptionKey(pub(super) [u8; 32]);

impl ExportEncryptionKey {
    /// Generates a random key and writes it to a new file that only its owner can read. Fails if the file
    /// exists.
    pub(crate) fn generate_file(path: &Path) -> Result<(), ExportFileError> {
        let bytes = generate_32_random_bytes();
        let text: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        file.write_all(format!("{text}\n").as_bytes())?;
        Ok(file.sync_all()?)
    }

    /// Computes the MAC that authenticates a backup's manifest.
    pub(crate) fn compute_manifest_mac(&self, manifest: &[u8]) -> blake3::Hash {
        blake3::keyed_hash(&blake3::derive_key("sojourn 2026-12 backup manifest v1", &self.0), manifest)
    }

    /// Reads a key from a file that contains 64 hexadecimal digits.
    pub(crate) fn read(path: &Path) -> Result<Self, ExportFileError> {
        let text = sojourn_files::text::read(path)?;
        let digits = text.trim().as_bytes();
        let mut bytes = [0; 32];
        if digits.len() != 2 * bytes.len() {
            return Err(ExportFileError::MalformedEncryptionKey);
        }
        for (byte, pair) in bytes.iter_mut().zip(digits.chunks_exact(2)) {
            // Check the digits first, because `from_str_radix` also accepts a leading `+`.
            let digits =
                std::str::from_utf8(pair).ok().filter(|pair| pair.bytes().all(|it| it.is_ascii_hexdigit()));
            let read = digits.and_then(|pair| u8::from_str_radix(pair, 16).ok());
            *byte = read.ok_or(ExportFileError::MalformedEncryptionKey)?;
        }
        Ok(Self(bytes))
    }
}

/// Reads the key file given on the command line, and converts any failure to a `CliError`.
pub(crate) fn read_export_key(path: &Path) -> Result<ExportEncryptionKey, CliError> {
    ExportEncryptionKey::read(path)
        .map_err(|error| export_file_error_to_cli_error("cannot use the key file", path, error))
}

pub(super) fn generate_32_random_bytes() -> [u8; 32] {
    host::new_rng().random()
}
