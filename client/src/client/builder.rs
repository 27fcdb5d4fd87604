//! Connects a client with either an API key or a certificate.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use super::Client;
use super::certificates::FollowedFile;
use crate::config::{ClientConfig, ConfigError, TlsConfig, ensure_field_valid};
use crate::error::Error;
use crate::runtime::{self, Environment};
use crate::transport::{ApiKey, Authentication, Dialer, TlsCredentials, Url};

/// Connects a [`Client`] with the options that [`ClientConfig`] lacks: an API key and a CRL.
///
/// ```no_run
/// # async fn example(key: &str) -> Result<(), sojourn_client::Error> {
/// let client = sojourn_client::ClientBuilder::with_api_key("https://sojourn.example:7301", key)
///     .ca_file("ca.pem")
///     .configure(|config| config.request_timeout_ms(2_000))
///     .connect()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[must_use]
pub struct ClientBuilder {
    config: ClientConfig,
    authentication: Result<Authentication, ConfigError>,
    ca_file: Option<PathBuf>,
    crl_file: Option<PathBuf>,
    environment: Option<Environment>,
}

impl ClientBuilder {
    /// Uses the HTTP port. `url` names a load balancer, or nodes in order of preference, separated by commas. Only
    /// loopback allows `http://`.
    ///
    /// The change feed, exports and cluster operations need a certificate. They fail with
    /// [`Error::PermissionDenied`] and the reason `UNSUPPORTED_REQUEST`.
    pub fn with_api_key(url: &str, api_key: &str) -> Self {
        let authentication = Url::parse_list(url)
            .and_then(|urls| Ok(Authentication::ApiKey { key: ApiKey::parse(api_key)?, urls }));
        let config = ClientConfig::new(Vec::<String>::new(), "", TlsConfig::default());
        Self { authentication, ..Self::with_certificate(config) }
    }

    /// Like [`Self::with_api_key`], with the environment variables `SOJOURN_URL` and `SOJOURN_API_KEY`.
    pub fn from_env() -> Self {
        let variable = |name| std::env::var(name).unwrap_or_default();
        Self::with_api_key(&variable("SOJOURN_URL"), &variable("SOJOURN_API_KEY"))
    }

    /// Uses the gRPC port with mutual TLS, like [`Client::connect`].
    pub fn with_certificate(config: ClientConfig) -> Self {
        Self {
            config,
            authentication: Ok(Authentication::Certificate),
            ca_file: None,
            crl_file: None,
            environment: None,
        }
    }

    /// Trusts the CAs in a PEM file, instead of `tls.ca_pem` or the system's CAs. The file is checked for changes
    /// every ten seconds.
    pub fn ca_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.ca_file = Some(file.into());
        self
    }

    /// Rejects the servers whose certificates are revoked by a list in this PEM file. The file is checked for
    /// changes every ten seconds, and a revocation also closes open connections. If it becomes unusable, the client
    /// logs a warning and keeps the previous lists.
    pub fn crl_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.crl_file = Some(file.into());
        self
    }

    /// Changes timeouts and other settings. With an API key, the URLs choose the nodes, so `endpoints`,
    /// `cluster_id`, `region`, `address_overrides` and the client certificate must remain unset.
    pub fn configure(mut self, change: impl FnOnce(ClientConfig) -> ClientConfig) -> Self {
        self.config = change(self.config);
        self
    }

    /// Sets a custom connector or a fixed random seed.
    pub fn environment(mut self, environment: Environment) -> Self {
        self.environment = Some(environment);
        self
    }

    /// Connects to the first node that responds.
    ///
    /// # Errors
    /// Fails if a setting or file is invalid, if the credentials are rejected, or if no node responds within
    /// `request_timeout_ms`.
    pub async fn connect(self) -> Result<Client, Error> {
        let Self { mut config, authentication, ca_file, crl_file, environment } = self;
        let authentication = authentication?;
        let mut credentials = TlsCredentials::empty();
        match &authentication {
            Authentication::Certificate => {
                config.validate()?;
                credentials.set_certificates(&config.tls)?;
            }
            Authentication::ApiKey { urls, .. } => {
                validate_for_api_key(&config)?;
                config.endpoints = urls.iter().map(|url| url.address.clone()).collect();
                if !config.tls.ca_pem.is_empty() {
                    credentials.set_ca(&config.tls.ca_pem)?;
                } else if ca_file.is_none() && urls.iter().any(|url| url.uses_tls) {
                    credentials.set_system_cas()?;
                }
            }
        }
        let mut files = Vec::new();
        if let Some(path) = ca_file {
            files.push(FollowedFile::load(path, &mut credentials, TlsCredentials::set_ca)?);
        }
        if let Some(path) = crl_file {
            files.push(FollowedFile::load(path, &mut credentials, TlsCredentials::set_crls)?);
        }
        let environment = environment.unwrap_or_else(Environment::real);
        let dialer = Dialer::new(&config, authentication, credentials, environment.custom_connector.clone());
        let client = Client::start(config, environment, dialer).await?;
        for file in files {
            runtime::spawn(file.follow(Arc::downgrade(&client.inner)));
        }
        Ok(client)
    }
}

fn validate_for_api_key(config: &ClientConfig) -> Result<(), ConfigError> {
    for (field, is_unset) in [
        ("endpoints", config.endpoints.is_empty()),
        ("cluster_id", config.cluster_id.is_empty()),
        ("region", config.region.is_none()),
        ("address_overrides", config.address_overrides.is_empty()),
        ("tls.cert_pem", config.tls.cert_pem.is_empty()),
    ] {
        ensure_field_valid(field, is_unset, "cannot be combined with a URL and an API key")?;
    }
    config.validate_request_settings()
}

impl fmt::Debug for ClientBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientBuilder").field("config", &self.config).finish_non_exhaustive()
    }
}
