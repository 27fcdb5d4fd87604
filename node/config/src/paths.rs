//! Lists the password files in the configuration, and expands `~` in all configured paths.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use sojourn_base::security::PasswordFile;

use crate::ConfigError;
use crate::settings::Settings;

impl Settings {
    /// Returns the Redis password files by user name. The default user's file, `redis.password_file`, has the
    /// empty string as its user name.
    pub fn redis_password_files(&self) -> BTreeMap<String, PasswordFile> {
        let mut files = password_files_by_user("redis.users", &self.redis.users);
        files.extend(default_user_password_file("redis.password_file", &self.redis.password_file));
        files
    }

    /// Returns the password file of each client that may introspect and revoke access tokens over HTTP, by
    /// client name.
    pub fn token_endpoint_password_files(&self) -> BTreeMap<String, PasswordFile> {
        password_files_by_user("api.token_clients", &self.api.token_clients)
    }

    /// Returns the web console's password file as a map from user name to file. The console has no user
    /// names, so the only key is the empty string. The map is empty if no file is configured.
    pub fn console_password_files(&self) -> BTreeMap<String, PasswordFile> {
        default_user_password_file("api.console_password_file", &self.api.console_password_file)
    }

    /// Expands a leading `~` in every configured path to the `home` directory.
    pub(super) fn expand_home_directory(&mut self, home: Option<&Path>) -> Result<(), ConfigError> {
        expand_home_directory(self.configured_paths_mut(), home)
    }

    fn configured_paths_mut(&mut self) -> Vec<(&'static str, &mut PathBuf)> {
        let mut paths = vec![
            ("node.data_dir", &mut self.node.data_dir),
            ("tls.cert_file", &mut self.tls.cert_file),
            ("tls.key_file", &mut self.tls.key_file),
            ("tls.ca_file", &mut self.tls.ca_file),
            ("keys.cluster_key_file", &mut self.keys.cluster_key_file),
            ("keys.disk_key_file", &mut self.keys.disk_key_file),
            ("keys.previous_disk_key_file", &mut self.keys.previous_disk_key_file),
            ("keys.id_key_file", &mut self.keys.id_key_file),
            ("api.console_password_file", &mut self.api.released.console_password_file),
            ("api.health_cert_file", &mut self.api.health_cert_file),
            ("api.health_key_file", &mut self.api.health_key_file),
            ("access.grants_file", &mut self.access.released.grants_file),
            ("access.api_keys_file", &mut self.access.released.api_keys_file),
            ("http.cert_file", &mut self.http.released.cert_file),
            ("http.key_file", &mut self.http.released.key_file),
            ("audit.file", &mut self.audit.file),
            ("redis.password_file", &mut self.redis.released.password_file),
            ("telemetry.trace_ca_file", &mut self.telemetry.trace_ca_file),
        ];
        paths.extend(self.tls.crl_file.iter_mut().map(|path| ("tls.crl_file", path)));
        paths.extend(self.keys.other_id_key_files.iter_mut().map(|path| ("keys.other_id_key_files", path)));
        paths.extend(self.api.released.token_clients.values_mut().map(|path| ("api.token_clients", path)));
        let providers = self.http.released.oidc_providers.iter_mut();
        paths.extend(providers.map(|provider| ("http.oidc_provider.ca_file", &mut provider.ca_file)));
        paths.extend(self.redis.released.users.values_mut().map(|path| ("redis.users", path)));
        paths
    }
}

/// Expands a leading `~` in each of `paths`, which are paired with the names of their settings.
fn expand_home_directory(
    paths: Vec<(&'static str, &mut PathBuf)>,
    home: Option<&Path>,
) -> Result<(), ConfigError> {
    for (field, path) in paths {
        // Leave an existing path unchanged: earlier releases created a directory that is literally named
        // `~`, and its data must remain usable.
        if !path.as_os_str().as_encoded_bytes().starts_with(b"~") || path.exists() {
            continue;
        }
        let expanded = home.zip(path.strip_prefix("~").ok()).map(|(home, rest)| home.join(rest));
        *path = expanded.ok_or_else(|| ConfigError::OutOfRange {
            field: field.to_owned(),
            actual: format!("{path:?}"),
            allowed: "an absolute path, or a path that starts with ~/ if the user has a home directory"
                .to_owned(),
        })?;
    }
    Ok(())
}

fn password_files_by_user(
    setting: &str,
    paths: &BTreeMap<String, PathBuf>,
) -> BTreeMap<String, PasswordFile> {
    let file =
        |user, path: &PathBuf| PasswordFile { path: path.clone(), setting_name: format!("{setting}.{user}") };
    paths.iter().map(|(user, path)| (user.clone(), file(user, path))).collect()
}

fn default_user_password_file(setting: &str, path: &Path) -> BTreeMap<String, PasswordFile> {
    let file = PasswordFile { path: path.to_owned(), setting_name: setting.to_owned() };
    (!path.as_os_str().is_empty()).then(|| (String::new(), file)).into_iter().collect()
}
