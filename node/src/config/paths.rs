//! Expands `~` in paths, as a shell would.

use std::path::{Path, PathBuf};

use super::{Config, ConfigError};

impl Config {
    pub(super) fn expand_home(&mut self, home: Option<&Path>) -> Result<(), ConfigError> {
        for (field, path) in self.paths() {
            // Earlier releases created a directory that is literally named `~`. Its data must keep opening.
            if !path.as_os_str().as_encoded_bytes().starts_with(b"~") || path.exists() {
                continue;
            }
            let expanded = home.zip(path.strip_prefix("~").ok()).map(|(home, rest)| home.join(rest));
            *path = expanded.ok_or_else(|| ConfigError::OutOfRange {
                field: field.to_owned(),
                actual: format!("{path:?}"),
                allowed: "a full path, or one that starts with ~/ if the user has a home directory"
                    .to_owned(),
            })?;
        }
        Ok(())
    }

    fn paths(&mut self) -> Vec<(&'static str, &mut PathBuf)> {
        let mut paths = vec![
            ("node.data_dir", &mut self.node.data_dir),
            ("tls.cert_file", &mut self.tls.cert_file),
            ("tls.key_file", &mut self.tls.key_file),
            ("tls.ca_file", &mut self.tls.ca_file),
            ("keys.cluster_key_file", &mut self.keys.cluster_key_file),
            ("keys.disk_key_file", &mut self.keys.disk_key_file),
            ("keys.previous_disk_key_file", &mut self.keys.previous_disk_key_file),
            ("keys.id_key_file", &mut self.keys.id_key_file),
            ("api.console_password_file", &mut self.api.console_password_file),
            ("access.grants_file", &mut self.access.grants_file),
            ("audit.file", &mut self.audit.file),
            ("redis.password_file", &mut self.redis.password_file),
            ("telemetry.trace_ca_file", &mut self.telemetry.trace_ca_file),
        ];
        paths.extend(self.tls.crl_file.iter_mut().map(|path| ("tls.crl_file", path)));
        paths.extend(self.keys.other_id_key_files.iter_mut().map(|path| ("keys.other_id_key_files", path)));
        paths.extend(self.api.token_clients.values_mut().map(|path| ("api.token_clients", path)));
        paths.extend(self.redis.users.values_mut().map(|path| ("redis.users", path)));
        paths
    }
}
