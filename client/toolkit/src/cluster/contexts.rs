//! CLI contexts: named connection settings for clusters, stored in the user's `contexts.toml`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf, absolute};

use serde::{Deserialize, Serialize};
use sojourn_node::security::identity::is_valid_name;

use crate::args::access::ClusterSelectionArgs;
use crate::error::CliError;

/// The reserved `--context` name that selects the local development cluster of `sojourn up`.
pub const LOCAL_CONTEXT_NAME: &str = "local";

/// The endpoints and TLS files needed to connect to a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ConnectionSettings {
    /// The `host:port` addresses of one or more nodes.
    pub endpoints: Vec<String>,
    /// The path of the cluster's CA certificate.
    #[serde(rename = "ca")]
    pub(crate) ca_file: PathBuf,
    /// The path of the client certificate.
    #[serde(rename = "cert")]
    pub(crate) cert_file: PathBuf,
    /// The path of the client's private key.
    #[serde(rename = "key")]
    pub(crate) private_key_file: PathBuf,
    /// The path of the CRL that the nodes' certificates are checked against.
    #[serde(default, rename = "crl", skip_serializing_if = "Option::is_none")]
    pub(crate) crl_file: Option<PathBuf>,
    /// Whether the endpoints are proxies through which every node is reached. It is saved only if set,
    /// because earlier releases reject unknown keys.
    #[serde(default, rename = "proxied", skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_proxied: bool,
}

impl ConnectionSettings {
    /// Builds the settings from `--endpoints`, `--ca`, `--cert`, `--key`, `--crl` and `--proxied`, making the
    /// paths absolute.
    pub fn from_args(args: &ClusterSelectionArgs) -> Result<Self, CliError> {
        let (false, Some(ca), Some(cert), Some(key)) =
            (args.endpoints.is_empty(), &args.ca, &args.cert, &args.key)
        else {
            return Err(CliError::Usage(
                "--endpoints, --ca, --cert and --key must be used together".to_owned(),
            ));
        };
        let file = |path: &Path| {
            absolute(path).map_err(|error| CliError::from_file_error("cannot find", path, error))
        };
        Ok(Self {
            endpoints: args.endpoints.clone(),
            ca_file: file(ca)?,
            cert_file: file(cert)?,
            private_key_file: file(key)?,
            crl_file: args.crl.as_deref().map(file).transpose()?,
            is_proxied: args.proxied,
        })
    }

    /// Returns the proxies through which every node is reached, or nothing if nodes are dialed directly.
    pub(super) fn proxy_addresses(&self) -> &[String] {
        if self.is_proxied { &self.endpoints } else { &[] }
    }
}

/// The user's saved cluster connections (contexts), as stored in `contexts.toml`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedClusterConnections {
    /// The name of the saved connection that commands use by default. `None` selects the local cluster of
    /// `sojourn up`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "current")]
    pub current_context_name: Option<String>,
    /// The settings of each saved cluster connection, by context name.
    #[serde(default)]
    pub contexts: BTreeMap<String, ConnectionSettings>,
}

impl SavedClusterConnections {
    /// Reads the saved cluster connections from `contexts.toml`. A missing file is treated as empty.
    pub fn read() -> Result<Self, CliError> {
        let Some(path) = contexts_file_path() else { return Ok(Self::default()) };
        match sojourn_files::text::read(&path) {
            Ok(text) => Self::parse(&text)
                .map_err(|problem| CliError::Other(format!("{}: {problem}", path.display()))),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Self::default()),
            Err(error) => Err(CliError::from_file_error("cannot read", &path, error)),
        }
    }

    fn parse(text: &str) -> Result<Self, String> {
        // Some editors add a byte order mark.
        toml::from_str(text.trim_start_matches('\u{feff}')).map_err(|error| error.to_string())
    }

    /// Saves the cluster connections, atomically replacing `contexts.toml`.
    pub fn write(&self) -> Result<(), CliError> {
        let path = contexts_file_path().ok_or_else(|| {
            CliError::Other("cannot save contexts: neither XDG_CONFIG_HOME nor HOME is set".to_owned())
        })?;
        let text = toml::to_string(self).map_err(|error| CliError::Other(error.to_string()))?;
        let temp_path = path.with_extension("toml.new");
        let written = path
            .parent()
            .map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| fs::write(&temp_path, text))
            .and_then(|()| fs::rename(&temp_path, &path));
        written.map_err(|error| CliError::from_file_error("cannot write", &path, error))
    }

    /// Returns the connection settings of the context `name`, or an error that lists the available contexts.
    pub(crate) fn connection_settings(&self, name: &str) -> Result<&ConnectionSettings, CliError> {
        self.contexts.get(name).ok_or_else(|| {
            let names: Vec<&str> = self.contexts.keys().map(String::as_str).collect();
            let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
            CliError::Usage(format!("unknown context {name:?}; available contexts: {known}"))
        })
    }

    /// Saves `settings` as the context `name`, replacing any context with that name. The first context to be
    /// added becomes the default.
    pub fn add_context(&mut self, name: &str, settings: ConnectionSettings) -> Result<(), CliError> {
        if name == LOCAL_CONTEXT_NAME || !is_valid_name(name) {
            let rule = "a context name must be 1 to 64 characters from [a-z0-9_.-] and cannot be \"local\"";
            return Err(CliError::Usage(rule.to_owned()));
        }
        if self.contexts.is_empty() {
            self.current_context_name = Some(name.to_owned());
        }
        self.contexts.insert(name.to_owned(), settings);
        Ok(())
    }

    /// Makes commands use the context `name` by default. The name `local` selects the local cluster of
    /// `sojourn up`.
    pub fn select_context(&mut self, name: &str) -> Result<(), CliError> {
        self.current_context_name = if name == LOCAL_CONTEXT_NAME {
            None
        } else {
            self.connection_settings(name).map(|_| Some(name.to_owned()))?
        };
        Ok(())
    }

    /// Removes the saved context `name`. If it was the default, commands use the local cluster of `sojourn
    /// up` instead.
    pub fn remove_context(&mut self, name: &str) -> Result<(), CliError> {
        self.connection_settings(name)?;
        self.contexts.remove(name);
        self.current_context_name.take_if(|current| current == name);
        Ok(())
    }
}

fn contexts_file_path() -> Option<PathBuf> {
    let env_dir = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let config = env_dir("XDG_CONFIG_HOME").or_else(|| Some(env_dir("HOME")?.join(".config")))?;
    Some(config.join("sojourn").join("contexts.toml"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings_for_endpoint(endpoint: &str) -> ConnectionSettings {
        let file = |name: &str| PathBuf::from("/tls").join(name);
        ConnectionSettings {
            endpoints: vec![endpoint.into()],
            ca_file: file("ca"),
            cert_file: file("cert"),
            private_key_file: file("key"),
            crl_file: None,
            is_proxied: false,
        }
    }

    #[test]
    fn first_context_is_current_until_another_is_selected() {
        let mut contexts = SavedClusterConnections::default();
        contexts.add_context("prod", settings_for_endpoint("a:1")).unwrap();
        contexts.add_context("test", settings_for_endpoint("b:1")).unwrap();
        assert_eq!(contexts.current_context_name.as_deref(), Some("prod"));
        contexts.select_context("test").unwrap();
        assert_eq!(contexts.current_context_name.as_deref(), Some("test"));
        assert!(contexts.select_context("nowhere").unwrap_err().to_string().contains("prod, test"));
        contexts.remove_context("test").unwrap();
        assert_eq!(contexts.current_context_name, None);
        for name in ["", LOCAL_CONTEXT_NAME, "Prod", "a b"] {
            assert!(contexts.add_context(name, settings_for_endpoint("c:1")).is_err(), "{name:?}");
        }
    }

    #[test]
    fn parses_file_with_byte_order_mark_crlf_or_comments() {
        let mut contexts = SavedClusterConnections::default();
        contexts.add_context("prod", settings_for_endpoint("a:1")).unwrap();
        let text = toml::to_string(&contexts).unwrap();
        for saved in
            [text.clone(), format!("\u{feff}{text}"), text.replace('\n', "\r\n"), format!("# mine\n{text}")]
        {
            assert_eq!(SavedClusterConnections::parse(&saved).unwrap(), contexts);
        }
        let wrong = SavedClusterConnections::parse(&text.replace("endpoints", "endpoint")).unwrap_err();
        assert!(wrong.contains("endpoint"), "{wrong}");
    }
}
