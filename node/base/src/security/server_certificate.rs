//! A server certificate that is separate from the node's own, such as one from a public CA.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::sign::SingleCertAndKey;

use super::tls::read_certified_key;
use super::tls_error::{TlsError, unusable_files_error};
use super::trust::crypto_provider;

/// A certificate and private key for TLS without client authentication, which can be reloaded.
pub struct ServerCertificate {
    cert_file: PathBuf,
    key_file: PathBuf,
    config: RwLock<Arc<ServerConfig>>,
}

impl ServerCertificate {
    /// Loads a certificate chain and its private key from PEM files.
    ///
    /// # Errors
    /// Fails if a file is unusable, or if the key does not match the certificate.
    pub fn load(cert_file: &Path, key_file: &Path) -> Result<Self, TlsError> {
        let config = RwLock::new(load_config(cert_file, key_file)?);
        Ok(Self { cert_file: cert_file.to_owned(), key_file: key_file.to_owned(), config })
    }

    /// Reads the files again, for new connections.
    ///
    /// # Errors
    /// Fails like [`Self::load`]. The previous certificate then stays in use.
    pub fn reload(&self) -> Result<(), TlsError> {
        *self.config.write() = load_config(&self.cert_file, &self.key_file)?;
        Ok(())
    }

    /// Returns the configuration for accepting a connection.
    #[must_use]
    pub fn server_config(&self) -> Arc<ServerConfig> {
        self.config.read().clone()
    }
}

fn load_config(cert_file: &Path, key_file: &Path) -> Result<Arc<ServerConfig>, TlsError> {
    let resolver = Arc::new(SingleCertAndKey::from(read_certified_key(cert_file, key_file)?));
    let builder = ServerConfig::builder_with_provider(crypto_provider());
    let builder = builder.with_safe_default_protocol_versions().map_err(unusable_files_error)?;
    Ok(Arc::new(builder.with_no_client_auth().with_cert_resolver(resolver)))
}
