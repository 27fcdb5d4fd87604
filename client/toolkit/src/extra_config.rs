//! The settings that `--extra-config` adds to a generated node configuration.

use std::path::Path;

use crate::error::CliError;

/// Reads the settings in the file at `path`.
pub fn read(path: &Path) -> Result<toml::Table, CliError> {
    let text = sojourn_files::text::read(path)
        .map_err(|error| CliError::from_file_error("cannot read", path, error))?;
    text.parse().map_err(|error| CliError::Usage(format!("{} is not valid TOML: {error}", path.display())))
}

/// Adds the settings in `extra` to `config`. Sections are merged, and any other value is replaced.
pub fn merge(config: &mut toml::Table, extra: &toml::Table) {
    for (name, value) in extra {
        match (config.get_mut(name), value) {
            (Some(toml::Value::Table(section)), toml::Value::Table(extra)) => merge(section, extra),
            _ => drop(config.insert(name.clone(), value.clone())),
        }
    }
}
