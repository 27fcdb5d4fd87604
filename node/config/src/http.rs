//! The `[http]` section of the configuration.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use sojourn_base::config_error::ConfigError;
use sojourn_base::security::identity::is_valid_name;

use super::redis::{invalid_setting_error, is_loopback_address};
use crate::section::section;

const NAME_SYNTAX: &str = "1 to 64 characters from [a-z0-9_.-]";

section! {
    /// Every key of `[http]`.
    HttpSettings extends HttpConfig {
        /// The URL at which clients reach this node's port, or `none`. Default: empty, which derives it from `listen`
        /// and `node.advertise`.
        advertise: String = String::new(),
        /// The endpoints at which gateways check session cookies. The released `gateways` stays empty.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        gateway: Vec<GatewaySettings> = Vec::new(),
    }
}

section! {
    /// Every key of an `[[http.gateway]]` entry.
    GatewaySettings extends GatewayConfig {
        /// How the cookie's value encodes the session ID.
        cookie_format: CookieEncoding = CookieEncoding::Plain,
    }
}

/// Every value of `http.gateway.cookie_format`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CookieEncoding {
    /// The session ID, optionally followed by a dot and a causal token.
    Plain,
    /// The signed cookie of `express-session`.
    Express,
    /// A session ID, or a key from one of Django's own engines whose session was adopted.
    Django,
}

/// Settings for the HTTP port, which serves clients that have an API key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpConfig {
    /// The `host:port` to listen on. Default: empty, which disables the port.
    pub listen: String,
    /// Whether the port uses TLS even on a loopback address. On other addresses it always does. Default:
    /// `false`.
    pub tls: bool,
    /// The PEM file with the certificate chain that the port presents. Setting it enables TLS. Default: empty,
    /// which presents the node's certificate.
    pub cert_file: PathBuf,
    /// The PEM file with the private key of `cert_file`.
    pub key_file: PathBuf,
    /// The maximum number of connections that have presented a valid API key. At the limit, a new connection
    /// evicts the one that has been idle longest. Default: 10,000.
    pub connections_max: usize,
    /// The endpoints at which gateways check session cookies.
    #[serde(rename = "gateway", skip_serializing_if = "Vec::is_empty")]
    pub gateways: Vec<GatewayConfig>,
    /// The OpenID Connect providers whose logout tokens the port accepts.
    #[serde(rename = "oidc_provider", skip_serializing_if = "Vec::is_empty")]
    pub oidc_providers: Vec<OidcProviderConfig>,
}

/// An `[[http.gateway]]` entry, which configures the endpoint `/gateway/NAME`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GatewayConfig {
    /// The name in the endpoint's path.
    pub name: String,
    /// The namespace of the sessions.
    pub namespace: String,
    /// The name of the session cookie.
    pub cookie: String,
    /// How the cookie's value encodes the session ID. Default: `plain`.
    pub cookie_format: CookieFormat,
    /// The `aud` claim of the access token in each response. Default: empty, which issues no token.
    pub audience: String,
    /// The lifetime of that token, in milliseconds. Default: 60,000.
    pub token_lifetime_ms: u64,
    /// The lowest assurance level that is admitted. 0 also admits sessions without a login. Default: 1.
    pub login_level_min: u32,
}

/// The encoding of a session ID in a cookie.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CookieFormat {
    /// The session ID, optionally followed by a dot and a causal token.
    Plain,
    /// The signed cookie of `express-session`.
    Express,
}

/// An `[[http.oidc_provider]]` entry, which configures the endpoint `/oidc/NAME/backchannel-logout`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OidcProviderConfig {
    /// The name in the endpoint's path.
    pub name: String,
    /// The provider's issuer URL, exactly as in the `iss` claim of its tokens.
    pub issuer: String,
    /// The application's client ID at the provider.
    pub client_id: String,
    /// The namespace of the sessions.
    pub namespace: String,
    /// The URL of the provider's public keys. Default: empty, which reads it from the issuer's discovery
    /// document.
    pub jwks_uri: String,
    /// The PEM file with the CAs that may sign the provider's certificate. Default: empty, which trusts the
    /// system's CAs.
    pub ca_file: PathBuf,
}

impl Default for HttpConfig {
    fn default() -> Self {
        Self {
            listen: String::new(),
            tls: false,
            cert_file: PathBuf::new(),
            key_file: PathBuf::new(),
            connections_max: 10_000,
            gateways: Vec::new(),
            oidc_providers: Vec::new(),
        }
    }
}

impl Default for GatewayConfig {
    fn default() -> Self {
        Self {
            name: String::new(),
            namespace: String::new(),
            cookie: String::new(),
            cookie_format: CookieFormat::Plain,
            audience: String::new(),
            token_lifetime_ms: 60_000,
            login_level_min: 1,
        }
    }
}

impl HttpConfig {
    /// Returns whether the port presents its own certificate instead of the node's.
    #[must_use]
    pub fn has_own_certificate(&self) -> bool {
        !self.cert_file.as_os_str().is_empty()
    }

    /// Returns whether the port uses TLS. No setting turns it off on an address that other hosts can reach.
    #[must_use]
    pub fn uses_tls(&self) -> bool {
        self.tls || self.has_own_certificate() || !is_loopback_address(&self.listen)
    }
}

impl HttpSettings {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let has_endpoints = !self.gateway.is_empty() || !self.oidc_providers.is_empty();
        let allowed = "an address, because http.gateway or http.oidc_provider is set";
        require("http.listen", &self.listen, !self.listen.is_empty() || !has_endpoints, allowed)?;
        let is_paired = self.has_own_certificate() != self.key_file.as_os_str().is_empty();
        let allowed = "set if and only if http.cert_file is set";
        require("http.key_file", &self.key_file.to_string_lossy(), is_paired, allowed)?;
        ConfigError::check_range("http.connections_max", self.connections_max, 1, 1 << 20)?;
        require_distinct("http.gateway.name", self.gateway.iter().map(|it| it.name.as_str()))?;
        require_distinct("http.oidc_provider.name", self.oidc_providers.iter().map(|it| it.name.as_str()))?;
        self.gateway.iter().try_for_each(GatewaySettings::validate)?;
        self.oidc_providers.iter().try_for_each(OidcProviderConfig::validate)
    }
}

impl GatewaySettings {
    fn validate(&self) -> Result<(), ConfigError> {
        require("http.gateway.name", &self.name, is_valid_name(&self.name), NAME_SYNTAX)?;
        require("http.gateway.namespace", &self.namespace, is_valid_name(&self.namespace), NAME_SYNTAX)?;
        let is_name_character = |it: char| it.is_ascii_graphic() && !"=;,\"".contains(it);
        let is_cookie_name = !self.cookie.is_empty() && self.cookie.chars().all(is_name_character);
        require("http.gateway.cookie", &self.cookie, is_cookie_name, "the name of the session cookie")?;
        require("http.gateway.audience", &self.audience, self.audience.len() <= 256, "at most 256 bytes")?;
        ConfigError::check_range("http.gateway.token_lifetime_ms", self.token_lifetime_ms, 1_000, 3_600_000)
    }
}

impl OidcProviderConfig {
    /// Returns the client name under which this provider's logouts are authorized and audited.
    #[must_use]
    pub fn client_name(&self) -> String {
        format!("oidc.{}", self.name)
    }

    fn validate(&self) -> Result<(), ConfigError> {
        let is_name = is_valid_name(&self.name) && is_valid_name(&self.client_name());
        require("http.oidc_provider.name", &self.name, is_name, "1 to 59 characters from [a-z0-9_.-]")?;
        let is_namespace = is_valid_name(&self.namespace);
        require("http.oidc_provider.namespace", &self.namespace, is_namespace, NAME_SYNTAX)?;
        let allowed = "the application's client ID at the provider";
        require("http.oidc_provider.client_id", &self.client_id, !self.client_id.is_empty(), allowed)?;
        let allowed = "an https:// URL, or an http:// URL with a loopback host";
        require("http.oidc_provider.issuer", &self.issuer, is_secure_url(&self.issuer), allowed)?;
        let is_valid = self.jwks_uri.is_empty() || is_secure_url(&self.jwks_uri);
        require("http.oidc_provider.jwks_uri", &self.jwks_uri, is_valid, allowed)
    }
}

/// Returns whether `url` is valid, and nobody on the network can change what is fetched from it.
#[must_use]
pub fn is_secure_url(url: &str) -> bool {
    let Ok(url) = url.parse::<http::Uri>() else { return false };
    match (url.scheme_str(), url.host()) {
        (Some("https"), Some(host)) => !host.is_empty(),
        (Some("http"), Some(host)) => is_loopback_address(&format!("{host}:80")),
        _ => false,
    }
}

fn require(field: &str, actual: &str, is_valid: bool, allowed: &str) -> Result<(), ConfigError> {
    if is_valid { Ok(()) } else { Err(invalid_setting_error(field, actual, allowed)) }
}

fn require_distinct<'a>(field: &str, mut names: impl Iterator<Item = &'a str>) -> Result<(), ConfigError> {
    let mut seen = BTreeSet::new();
    names.try_for_each(|name| require(field, name, seen.insert(name), "different in each entry"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_loopback_port_can_do_without_tls() {
        let uses_tls =
            |listen: &str| HttpConfig { listen: listen.into(), ..HttpConfig::default() }.uses_tls();
        assert!(["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "localhost.example:1"].map(uses_tls) == [true; 4]);
        assert!(["127.0.0.1:1", "[::1]:1", "localhost:1"].map(uses_tls) == [false; 3]);
    }

    #[test]
    fn provider_urls_need_tls_unless_they_are_local() {
        assert!(
            ["https://sso.example/a", "http://localhost:3000", "http://[::1]"].map(is_secure_url)
                == [true; 3]
        );
        let insecure =
            ["http://sso.example", "http://localhost@sso.example", "sso.example", "ftp://localhost", ""];
        assert!(insecure.map(is_secure_url) == [false; 5]);
    }

    #[test]
    fn gateway_entries_accept_durations_with_units() {
        use std::collections::BTreeMap;

        let text = "[[http.gateway]]\ntoken_lifetime_ms = '2m'\n[[http.gateway]]\ntoken_lifetime_ms = '5s'";
        let file: BTreeMap<String, HttpSettings> = sojourn_base::toml_file::parse(text).unwrap();
        let lifetimes: Vec<u64> = file["http"].gateway.iter().map(|it| it.token_lifetime_ms).collect();
        assert_eq!(lifetimes, [120_000, 5_000]);
    }

    #[test]
    fn errors_name_the_invalid_setting() {
        let gateway = "[[gateway]]\nname = 'a'\nnamespace = 'a'\ncookie = 'sid'\n";
        for (text, field) in [
            ("cert_file = 'a.pem'".to_owned(), "http.key_file"),
            (gateway.repeat(2), "http.gateway.name"),
            (gateway.replace("'sid'", "''"), "http.gateway.cookie"),
            ("[[oidc_provider]]\nname = 'a'\nnamespace = 'a'\nclient_id = 'a'".to_owned(), "issuer"),
        ] {
            let config: HttpSettings = toml::from_str(&format!("listen = '127.0.0.1:1'\n{text}")).unwrap();
            let error = config.validate().unwrap_err().to_string();
            assert!(error.contains(field), "{error}");
        }
    }
}
