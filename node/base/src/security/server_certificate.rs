//! A server certificate that is separate from the node's own, such as one from a public CA.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::sign::SingleCertAndKey;

use super::expiry::CertificateExpiry;
use super::own_certificate::validity_ms;
use super::tls::read_certified_key;
use super::tls_error::{TlsError, unusable_files_error};
use super::trust::crypto_provider;

/// A certificate and private key for TLS without client authentication, which can be reloaded.
pub struct ServerCertificate {
    cert_file: PathBuf,
    key_file: PathBuf,
    loaded: RwLock<LoadedCertificate>,
}

struct LoadedCertificate {
    config: Arc<ServerConfig>,
    validity_ms: RangeInclusive<u64>,
}

impl ServerCertificate {
    /// Loads a certificate chain and its private key from PEM files.
    ///
    /// # Errors
    /// Fails if a file is unusable, or if the key does not match the certificate.
    pub fn load(cert_file: &Path, key_file: &Path) -> Result<Self, TlsError> {
        let loaded = RwLock::new(load_files(cert_file, key_file)?);
        Ok(Self { cert_file: cert_file.to_owned(), key_file: key_file.to_owned(), loaded })
    }

    /// Reads the files again, for new connections.
    ///
    /// # Errors
    /// Fails like [`Self::load`]. The previous certificate then stays in use.
    pub fn reload(&self) -> Result<(), TlsError> {
        *self.loaded.write() = load_files(&self.cert_file, &self.key_file)?;
        Ok(())
    }

    /// Returns the configuration for accepting a connection.
    #[must_use]
    pub fn server_config(&self) -> Arc<ServerConfig> {
        self.loaded.read().config.clone()
    }

    /// Unstable. Returns when the certificate expires, and when to warn of that. `port` names it in warnings.
    #[doc(hidden)]
    #[must_use]
    pub fn expiry(&self, port: &'static str) -> CertificateExpiry {
        CertificateExpiry { port: Some(port), validity_ms: self.loaded.read().validity_ms.clone() }
    }
}

fn load_files(cert_file: &Path, key_file: &Path) -> Result<LoadedCertificate, TlsError> {
    let certified_key = read_certified_key(cert_file, key_file)?;
    let validity_ms = certified_key.cert.first().map_or(0..=0, |leaf| validity_ms(leaf));
    let resolver = Arc::new(SingleCertAndKey::from(certified_key));
    let builder = ServerConfig::builder_with_provider(crypto_provider());
    let builder = builder.with_safe_default_protocol_versions().map_err(unusable_files_error)?;
    let config = Arc::new(builder.with_no_client_auth().with_cert_resolver(resolver));
    Ok(LoadedCertificate { config, validity_ms })
}
