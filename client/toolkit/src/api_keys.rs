//! Edits an API keys file.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use rand::Rng;
use sojourn_node::access::{ApiKeyEntry, ApiKeyFile};

use crate::error::CliError;
use crate::host;

/// The name of the keys file in a local cluster's directory.
pub const LOCAL_KEYS_FILE_NAME: &str = "api-keys.toml";

const FILE_HEADER: &str =
    "# Hashes of API keys. `sojourn api-key` rewrites this file, and does not keep comments.\n\n";

/// Reads the keys file at `path`.
pub fn read(path: &Path) -> Result<ApiKeyFile, CliError> {
    ApiKeyFile::read(path).map_err(|error| CliError::Other(error.to_string()))
}

/// Adds a new key for `client` to the file, which is created if it is missing. Returns the key's entry, and the
/// key itself.
pub fn create(path: &Path, client: &str) -> Result<(ApiKeyEntry, String), CliError> {
    let mut rng = host::new_rng();
    let (entry, key) = ApiKeyEntry::generate(client, rng.random(), rng.random(), host::now_unix_ms());
    edit(path, |file| {
        file.keys.push(entry.clone());
        Ok((entry, key))
    })
}

/// Removes the key with the ID `id` from the file, and returns its entry.
pub fn revoke(path: &Path, id: &str) -> Result<ApiKeyEntry, CliError> {
    edit(path, |file| {
        // The message does not repeat `id`, because people paste the whole key instead.
        let unknown =
            || format!("{} has no key with this ID; `sojourn api-key list` shows the IDs", path.display());
        let index =
            file.keys.iter().position(|key| key.id == id).ok_or_else(|| CliError::Other(unknown()))?;
        Ok(file.keys.remove(index))
    })
}

/// Applies `change` to the file atomically, so that a node never reads half of it.
fn edit<T>(path: &Path, change: impl FnOnce(&mut ApiKeyFile) -> Result<T, CliError>) -> Result<T, CliError> {
    // Replace the target of a symbolic link, not the link.
    let path = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let cannot_write = |error| CliError::from_file_error("cannot write", &path, error);
    // Without the lock, a concurrent `create` could write back a key that was just revoked. It is on the
    // directory, because the file itself is replaced.
    let dir = File::open(path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new(".")));
    let dir = dir.and_then(|dir| dir.lock().map(|()| dir)).map_err(cannot_write)?;
    let mut file = if path.exists() { read(&path)? } else { ApiKeyFile::default() };
    let result = change(&mut file)?;
    file.validate().map_err(|error| CliError::Usage(error.to_string()))?;
    let text = toml::to_string(&file).map_err(|error| CliError::Other(error.to_string()))?;
    replace_file(&path, &format!("{FILE_HEADER}{text}"))
        .and_then(|()| dir.sync_all())
        .map_err(cannot_write)?;
    Ok(result)
}

fn replace_file(path: &Path, text: &str) -> std::io::Result<()> {
    let mut temporary_path = PathBuf::from(path);
    temporary_path.as_mut_os_string().push(".new");
    let mut temporary =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary_path)?;
    // Keep the owner and mode. A node that could no longer read the file would keep accepting a revoked key.
    if let Ok(previous) = fs::metadata(path) {
        std::os::unix::fs::fchown(&temporary, Some(previous.uid()), Some(previous.gid()))?;
        temporary.set_permissions(previous.permissions())?;
    }
    temporary.write_all(text.as_bytes())?;
    temporary.sync_all()?;
    fs::rename(&temporary_path, path)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn concurrent_edits_lose_nothing_and_keep_the_file_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys.toml");
        let (first, key) = create(&path, "shop").unwrap();
        assert!(!fs::read_to_string(&path).unwrap().contains(&key));
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        std::thread::scope(|threads| {
            for _ in 0..8 {
                threads.spawn(|| create(&path, "blog").unwrap());
            }
            revoke(&path, &first.id).unwrap();
        });
        let clients: Vec<String> = read(&path).unwrap().keys.into_iter().map(|key| key.client).collect();
        assert_eq!(clients, ["blog"; 8]);
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o640);
    }

    #[test]
    fn rejected_edit_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("keys.toml");
        assert!(create(&path, "Not A Name").is_err() && revoke(&path, "unknown").is_err());
        assert!(!path.exists());
    }
}
