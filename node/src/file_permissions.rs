//! Lets an unprivileged node use files that root has created: its keys and certificates, and the files that a
//! recovery leaves in its data directory.

use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown};
use std::path::{Path, PathBuf};
use std::process::Command;

use sojourn_config::internal::Settings;

const ROOT_ID: u32 = 0;

/// A failure to change the owner or mode of a file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PermissionsError {
    #[error("group {0:?} does not exist")]
    UnknownGroup(String),
    #[error("cannot grant access to the files that {} refers to, because it is missing or invalid", .0.display())]
    InvalidConfig(PathBuf),
    #[error("cannot change the permissions of {}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
}

/// Lets `group` read the configuration file and the files that it refers to. Passes each change to `report`.
///
/// Only files under the configuration file's directory are changed, because any others may be shared with
/// other services. Files that the configuration does not refer to, such as a backup key, stay private.
pub(crate) fn grant_read_access(
    config_file: &Path,
    group: &str,
    report: impl Fn(String),
) -> Result<(), PermissionsError> {
    let group_id =
        look_up_id("group", group).ok_or_else(|| PermissionsError::UnknownGroup(group.to_owned()))?;
    let invalid_config = || PermissionsError::InvalidConfig(config_file.to_owned());
    let config_dir =
        std::path::absolute(config_file).ok().and_then(|file| file.parent()?.canonicalize().ok());
    let config_dir = config_dir.ok_or_else(invalid_config)?;
    let grant = |file: &Path| {
        // The node itself reports a file that is missing.
        let Ok(file) = file.canonicalize() else { return Ok(()) };
        for path in file.ancestors().take_while(|path| path.starts_with(&config_dir)) {
            let has_changed = make_readable(path, group_id)
                .map_err(|source| PermissionsError::File { path: path.to_owned(), source })?;
            if has_changed {
                report(format!("made {} readable by group {group}", path.display()));
            }
        }
        Ok(())
    };
    // Do this even if the configuration is invalid, so that the node can read it and report why.
    grant(config_file)?;
    let config = Settings::read(config_file).map_err(|_| invalid_config())?;
    input_files(&config).into_iter().try_for_each(|file| grant(file))
}

/// Returns every file that the node reads. Unset settings yield an empty path.
fn input_files(config: &Settings) -> Vec<&PathBuf> {
    let mut files = vec![
        &config.tls.cert_file,
        &config.tls.key_file,
        &config.tls.ca_file,
        &config.keys.cluster_key_file,
        &config.keys.disk_key_file,
        &config.keys.previous_disk_key_file,
        &config.keys.id_key_file,
        &config.api.console_password_file,
        &config.api.health_cert_file,
        &config.api.health_key_file,
        &config.access.grants_file,
        &config.access.api_keys_file,
        &config.http.cert_file,
        &config.http.key_file,
        &config.redis.password_file,
        &config.telemetry.trace_ca_file,
    ];
    files.extend(&config.tls.crl_file);
    files.extend(&config.keys.other_id_key_files);
    files.extend(config.api.token_clients.values());
    files.extend(config.http.oidc_providers.iter().map(|provider| &provider.ca_file));
    files.extend(config.redis.users.values());
    files
}

/// Gives a group read-only access to a file or directory. Returns whether anything was changed.
fn make_readable(path: &Path, group_id: u32) -> io::Result<bool> {
    let metadata = fs::symlink_metadata(path)?;
    let mode = metadata.mode();
    let (needed, granted) = if metadata.is_dir() { (0o1, 0o5) } else { (0o4, 0o4) };
    let is_public = mode & needed != 0;
    // If the operator has shared the file with another group, changing the group would revoke that access.
    let is_shared = (mode >> 3) & needed != 0 && (metadata.gid() != ROOT_ID || group_id == ROOT_ID);
    if is_public || is_shared {
        return Ok(false);
    }
    lchown(path, None, Some(group_id))?;
    fs::set_permissions(path, fs::Permissions::from_mode((mode & 0o7707) | (granted << 3)))?;
    Ok(true)
}

/// Gives the files that root has created in a data directory to the directory's owner. Does nothing unless
/// this process runs as root.
pub(crate) fn restore_data_directory_owner(data_dir: &Path) -> Result<(), PermissionsError> {
    let Ok(owner) = data_dir.metadata() else { return Ok(()) };
    if !rustix::process::geteuid().is_root() || owner.uid() == ROOT_ID {
        return Ok(());
    }
    let restored = visit_data_files(data_dir, &mut |path, metadata| {
        // The node creates no hard links. One could lead to a file of root's outside the directory.
        if metadata.uid() == ROOT_ID && (metadata.is_dir() || metadata.nlink() == 1) {
            lchown(path, Some(owner.uid()), Some(owner.gid()))?;
        }
        Ok(())
    });
    restored.map_err(|source| PermissionsError::File { path: data_dir.to_owned(), source })
}

/// Calls `visit` for everything under a data directory, without following symbolic links. Skips files that a
/// running node deletes in the meantime, and `lost+found`, which belongs to the file system.
pub(crate) fn visit_data_files(
    dir: &Path,
    visit: &mut dyn FnMut(&Path, &Metadata) -> io::Result<()>,
) -> io::Result<()> {
    let ignore_missing =
        |error: io::Error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) };
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) => return ignore_missing(error),
    };
    for entry in entries {
        let entry = entry?;
        if entry.file_name() == "lost+found" {
            continue;
        }
        let path = entry.path();
        let visited = entry.metadata().and_then(|metadata| {
            visit(&path, &metadata)?;
            if metadata.is_dir() { visit_data_files(&path, visit) } else { Ok(()) }
        });
        visited.or_else(ignore_missing)?;
    }
    Ok(())
}

/// Returns the numeric ID of a user (in the database `passwd`) or a group (in `group`). Uses `getent`, so that
/// accounts from LDAP and other name services are found too.
pub(crate) fn look_up_id(database: &str, name: &str) -> Option<u32> {
    let output = Command::new("getent").args(["--", database, name]).output().ok()?;
    String::from_utf8_lossy(&output.stdout).split(':').nth(2)?.parse().ok()
}
