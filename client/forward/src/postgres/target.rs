//! Parses a `postgresql://` URL.

use std::path::PathBuf;
use std::time::Duration;

use percent_encoding::percent_decode_str;
use tokio_postgres::Config;
use tokio_postgres::config::{Host, TargetSessionAttrs};

use super::tls::TlsMode;
use crate::error::{ForwardError, root_cause};

const CONNECT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);

/// A database, and how to connect to it.
pub(super) struct Target {
    pub(super) config: Config,
    pub(super) tls_mode: TlsMode,
    pub(super) password_file: Option<PathBuf>,
    pub(super) ca_file: Option<PathBuf>,
}

impl Target {
    pub(super) fn parse(
        url: &str,
        password_file: Option<PathBuf>,
        ca_file: Option<PathBuf>,
    ) -> Result<Self, ForwardError> {
        let (url, ssl_mode) = extract_ssl_mode(url)?;
        let mut config: Config = url.parse().map_err(|error| invalid(&root_cause(&error)))?;
        if config.get_password().is_some() {
            return Err(invalid("it contains a password; use --password-file"));
        }
        if config.get_hosts().is_empty() {
            return Err(invalid("it has no host; for a Unix socket, add ?host=DIRECTORY"));
        }
        let mut tls_mode = TlsMode::parse(ssl_mode.as_deref(), ca_file.is_some()).map_err(invalid)?;
        // Like libpq, ignore `sslmode` on Unix sockets.
        if config.get_hostaddrs().is_empty()
            && !config.get_hosts().iter().any(|host| matches!(host, Host::Tcp(_)))
        {
            tls_mode = TlsMode::Disable;
        }
        if config.get_target_session_attrs() == TargetSessionAttrs::ReadOnly {
            return Err(invalid("target_session_attrs must be read-write"));
        }
        config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        if config.get_application_name().is_none() {
            config.application_name("sojourn forward");
        }
        if config.get_connect_timeout().is_none() {
            config.connect_timeout(CONNECT_TIMEOUT_DEFAULT);
        }
        Ok(Self { config, tls_mode, password_file, ca_file })
    }

    /// The time for trying all hosts. The library's `connect_timeout` covers only one socket, without the handshake.
    pub(super) fn connect_timeout(&self) -> Duration {
        let per_host = self.config.get_connect_timeout().unwrap_or(&CONNECT_TIMEOUT_DEFAULT);
        per_host.saturating_mul(u32::try_from(self.config.get_hosts().len() + 1).unwrap_or(u32::MAX))
    }
}

/// Removes `sslmode` from the URL, because the library knows only three of its values.
fn extract_ssl_mode(url: &str) -> Result<(String, Option<String>), ForwardError> {
    let (address, query) = url.split_once('?').unwrap_or((url, ""));
    let mut ssl_mode = None;
    let mut others = Vec::new();
    for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
        let (name, value) = parameter.split_once('=').ok_or_else(|| invalid("a parameter has no value"))?;
        match &*percent_decode_str(name).decode_utf8_lossy() {
            "sslmode" => ssl_mode = Some(percent_decode_str(value).decode_utf8_lossy().into_owned()),
            "sslrootcert" => return Err(invalid("use --destination-ca-file instead of sslrootcert")),
            // The library would take everything before an `@` as the user name.
            _ => others.push(parameter.replace('@', "%40")),
        }
    }
    Ok((format!("{address}?{}", others.join("&")), ssl_mode))
}

fn invalid(problem: &str) -> ForwardError {
    ForwardError::Invalid(format!("invalid PostgreSQL URL: {problem}"))
}
