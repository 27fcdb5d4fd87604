//! Creates a cluster's first API key, and the keys file that all of its nodes share.

use std::fs;
use std::path::Path;

use sojourn_toolkit::api_keys;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::private_files::write_private_file;

use super::NodeSpec;

const ORIGINAL_FILE: &str = "authority/api-keys.toml";
const NODE_FILE: &str = "api-keys.toml";

/// Fails if a node's keys file differs from the original. Either one could still list a revoked key.
pub(super) fn check_copies(dir: &Path, nodes: &[NodeSpec]) -> Result<(), CliError> {
    let original = dir.join(ORIGINAL_FILE);
    for copy in nodes.iter().map(|node| node.directory(dir).join(NODE_FILE)).filter(|copy| copy.exists()) {
        if !original.exists() || read(&copy)? != read(&original)? {
            return Err(CliError::Other(format!(
                "{} differs from {}; all nodes need the same API keys, so copy the current file over the other",
                copy.display(),
                original.display()
            )));
        }
    }
    Ok(())
}

/// Gives `node` a copy of the keys file. The first key is created only with that file, so it stays revoked.
pub(super) fn install_keys_file(dir: &Path, node: &NodeSpec) -> Result<(), CliError> {
    let original = dir.join(ORIGINAL_FILE);
    if !original.exists() {
        // The file gets its name last, so that an interrupted run cannot leave a hash without its key.
        let pending = original.with_extension("pending");
        write_private_file(&pending, "")?;
        let (_, key) = api_keys::create(&pending, "application")?;
        write_private_file(&dir.join("clients/application/api-key"), &key)?;
        fs::rename(&pending, &original)
            .map_err(|error| CliError::from_file_error("cannot write", &original, error))?;
    }
    write_private_file(&node.directory(dir).join(NODE_FILE), &read(&original)?)
}

fn read(path: &Path) -> Result<String, CliError> {
    fs::read_to_string(path).map_err(|error| CliError::from_file_error("cannot read", path, error))
}
