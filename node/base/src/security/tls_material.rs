//! Builds rustls configurations from a node's certificate, private key and trusted CAs.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, ServerConfig};
use sojourn_files::internal::trust::TrustStore;

use super::tls_error::{TlsError, unusable_files_error};
use super::trust::{CrlClientVerifier, crypto_provider};
use crate::env::Clock;

/// The parsed contents of the TLS files, and the clock for validating certificates.
pub(super) struct TlsMaterial {
    pub(super) trust_store: Arc<TrustStore>,
    pub(super) certificate_chain: Vec<CertificateDer<'static>>,
    pub(super) certified_key: Arc<SingleCertAndKey>,
    pub(super) clock: Arc<dyn Clock>,
}

impl TlsMaterial {
    pub(super) fn build_server_config(&self) -> Result<ServerConfig, TlsError> {
        let standard = WebPkiClientVerifier::builder_with_provider(
            self.trust_store.root_certificates.clone(),
            crypto_provider(),
        );
        let verifier = CrlClientVerifier {
            standard_verifier: standard.build().map_err(unusable_files_error)?,
            trust_store: self.trust_store.clone(),
        };
        let mut config = ServerConfig::builder_with_details(crypto_provider(), self.time_provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(unusable_files_error)?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(self.certified_key.clone());
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }

    /// Builds the server configuration without client authentication. It also allows TLS 1.2, because many
    /// clients that log in with a password do not support TLS 1.3 yet.
    pub(super) fn build_server_config_without_client_auth(&self) -> Result<ServerConfig, TlsError> {
        let builder = ServerConfig::builder_with_details(crypto_provider(), self.time_provider());
        let builder = builder.with_safe_default_protocol_versions().map_err(unusable_files_error)?;
        Ok(builder.with_no_client_auth().with_cert_resolver(self.certified_key.clone()))
    }

    /// Builds the client configuration. It does not check certificate revocation lists, so the caller must
    /// use `NodeTls::verify_and_watch_for_revocation` before it sends any data.
    pub(super) fn build_client_config(&self) -> Result<ClientConfig, TlsError> {
        let mut config = ClientConfig::builder_with_details(crypto_provider(), self.time_provider())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(unusable_files_error)?
            .with_root_certificates(self.trust_store.root_certificates.clone())
            .with_client_cert_resolver(self.certified_key.clone());
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }

    pub(super) fn now(&self) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_millis(self.clock.wall_ms()))
    }

    fn time_provider(&self) -> Arc<dyn TimeProvider> {
        Arc::new(ClockTimeProvider(self.clock.clone()))
    }
}

/// Makes rustls validate certificates against the node's `Clock`, which the simulator controls.
struct ClockTimeProvider(Arc<dyn Clock>);

impl std::fmt::Debug for ClockTimeProvider {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ClockTimeProvider")
    }
}

impl TimeProvider for ClockTimeProvider {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(self.0.wall_ms())))
    }
}
