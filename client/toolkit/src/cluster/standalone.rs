//! Runs the only node of a local cluster in place of this process, for `sojourn up --standalone`.
//!
//! There is no supervisor, so a container engine sees the node's own signals, log and exit code.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use sojourn_node::security::PasswordFile;

use super::process::NODE_PROGRAM_NAME;
use super::running::ensure_node_ports_free;
use super::spec::{LocalClusterSpec, PeerProxyAddresses};
use crate::error::CliError;
use crate::private_files::{read_or_create_secret, write_private_file};

/// The environment variable that sets a standalone node's Redis password.
pub const REDIS_PASSWORD_VARIABLE: &str = "SOJOURN_REDIS_PASSWORD";

/// A development node whose files have been written, and which is ready to start.
#[derive(Debug)]
pub struct StandaloneNode {
    config_file: PathBuf,
    redis_password_file: PathBuf,
}

impl StandaloneNode {
    /// Writes the node's configuration, and creates any missing keys and certificates. `redis_password`
    /// replaces the stored password. Without it, the stored one is kept, or one is generated.
    pub fn prepare(
        mut spec: LocalClusterSpec,
        listens_on_all_interfaces: bool,
        redis_password: Option<&str>,
    ) -> Result<Self, CliError> {
        let redis_password_file = spec.dir.join("redis-password");
        spec.redis_password_file = Some(redis_password_file.clone());
        spec.listens_on_all_interfaces = listens_on_all_interfaces;
        // This node shares the machine with no others, so it sizes its cache from the memory limit.
        spec.engine_config.cache_bytes_max = 0;
        let [node] = spec.cluster_state.nodes.as_slice() else {
            return Err(CliError::Usage(format!("{} is not a single-node cluster", spec.dir.display())));
        };
        ensure_node_ports_free(&spec.cluster_state)?;
        match redis_password {
            Some(password) => replace_password(&redis_password_file, password)?,
            None => drop(read_or_create_secret(&redis_password_file)?),
        }
        spec.create_files()?;
        let config_file = spec.write_node_config(node, &PeerProxyAddresses::new())?;
        Ok(Self { config_file, redis_password_file })
    }

    /// Returns the path of the file that contains the Redis password.
    pub fn redis_password_file(&self) -> &Path {
        &self.redis_password_file
    }

    /// Replaces this process with the node. Returns only if that fails.
    pub fn exec(self) -> CliError {
        let error = match std::env::current_exe() {
            Ok(binary) => Command::new(binary)
                .arg0(NODE_PROGRAM_NAME)
                .arg("--config")
                .arg(&self.config_file)
                .env_remove(REDIS_PASSWORD_VARIABLE)
                .exec(),
            Err(error) => error,
        };
        CliError::from_io_error("cannot start the node", error)
    }
}

/// Stores `password` at `path`. A password that the node would reject leaves the previous one in place.
fn replace_password(path: &Path, password: &str) -> Result<(), CliError> {
    let candidate =
        PasswordFile { path: path.with_extension("new"), setting_name: REDIS_PASSWORD_VARIABLE.to_owned() };
    write_private_file(&candidate.path, password)?;
    if let Err(problem) = candidate.read_password_hash() {
        // Ignore a failure to clean up: the rejected password is the error to report.
        let _ = fs::remove_file(&candidate.path);
        return Err(CliError::Usage(problem));
    }
    fs::rename(&candidate.path, path).map_err(|error| CliError::from_file_error("cannot write", path, error))
}
