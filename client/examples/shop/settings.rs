//! Reads the example's settings from environment variables.

use std::env;
use std::error::Error;
use std::path::PathBuf;

use sojourn_client::{ClientBuilder, ClientConfig, TlsConfig};

/// The example's configuration.
pub(crate) struct Settings {
    /// The port to listen on, at 127.0.0.1.
    pub(crate) port: u16,
    /// The settings for connecting to the Sojourn cluster.
    pub(crate) client: ClientBuilder,
}

impl Settings {
    pub(crate) fn from_environment() -> Result<Self, Box<dyn Error>> {
        let mut client = match env::var_os("SOJOURN_URL") {
            Some(_) => ClientBuilder::from_env(),
            None => ClientBuilder::with_certificate(certificate_config()?),
        };
        if let Some(file) = env::var_os("SOJOURN_CA_FILE") {
            client = client.ca_file(file);
        }
        if let Some(file) = env::var_os("SOJOURN_CRL_FILE") {
            client = client.crl_file(file);
        }
        let port = env_var_or("SHOP_PORT", "8080").parse().map_err(|_| "SHOP_PORT must be 1 to 65535")?;
        Ok(Self { port, client })
    }
}

fn certificate_config() -> Result<ClientConfig, Box<dyn Error>> {
    let certs = PathBuf::from(env_var_or("SOJOURN_CERTS", "certs"));
    let file = |name: &str| certs.join(name);
    let tls = TlsConfig::from_files(&file("ca.pem"), &file("client.pem"), &file("client.key"))?;

    let endpoints = env_var_or("SOJOURN_ENDPOINTS", "127.0.0.1:7001");
    let endpoints = endpoints.split(',').map(str::trim);
    let mut config = ClientConfig::new(endpoints, env_var_or("SOJOURN_CLUSTER", "dev"), tls);
    config.region = env::var("SOJOURN_REGION").ok();
    Ok(config)
}

fn env_var_or(name: &str, default: &str) -> String {
    env::var(name).unwrap_or_else(|_| default.to_owned())
}
