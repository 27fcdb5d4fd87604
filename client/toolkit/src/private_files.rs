//! Creates files and directories that only their owner can read, for keys, passwords and certificates.

use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use rand::RngCore;

use super::error::CliError;
use super::host;

/// Creates a directory if it is missing, and restricts it to its owner (mode 0700).
pub fn create_private_dir(dir: &Path) -> Result<(), CliError> {
    fs::create_dir_all(dir)
        .map_err(|error| CliError::from_file_error("cannot create directory", dir, error))?;
    let mode = fs::Permissions::from_mode(0o700);
    fs::set_permissions(dir, mode)
        .map_err(|error| CliError::from_file_error("cannot set the permissions of directory", dir, error))
}

/// Writes `text` to a file. A new file is readable only by its owner (mode 0600).
pub fn write_private_file(path: &Path, text: &str) -> Result<(), CliError> {
    let open = fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path);
    open.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|error| CliError::from_file_error("cannot write", path, error))
}

/// Returns the secret stored at `path`. If the file is missing, first creates it with 32 random bytes in
/// hexadecimal.
pub fn read_or_create_secret(path: &Path) -> Result<String, CliError> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let mut bytes = [0; 32];
            host::new_rng().fill_bytes(&mut bytes);
            let secret: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            write_private_file(path, &secret)?;
            Ok(secret)
        }
        read => read.map_err(|error| CliError::from_file_error("cannot read", path, error)),
    }
}
