//! Mutual TLS 1.3. A node is identified by the URI in its certificate instead of a host name, so its address
//! can change freely.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, DigitallySignedStruct, OtherError, RootCertStore, SignatureScheme};
use sojourn_files::pem::{self, PemError};

use super::identity::ExpectedNodeIdentity;
use crate::config::{ConfigError, TlsConfig};

/// The client's trusted CAs, certificate and key, parsed once for all handshakes.
#[derive(Debug)]
pub(crate) struct TlsCredentials {
    trusted_roots: RootCertStore,
    client_certificate: Arc<SingleCertAndKey>,
    crypto_provider: Arc<CryptoProvider>,
}

impl TlsCredentials {
    /// Parses the PEM-encoded certificates and key.
    ///
    /// # Errors
    /// Fails if any of them is invalid. The error names the field, but never includes its content.
    pub(crate) fn parse(tls: &TlsConfig) -> Result<Self, ConfigError> {
        let mut trusted_roots = RootCertStore::empty();
        for ca_certificate in parse_certificates("tls.ca_pem", &tls.ca_pem)? {
            trusted_roots
                .add(ca_certificate)
                .map_err(|_| invalid_field_error("tls.ca_pem", "is not a valid CA certificate"))?;
        }
        let chain = parse_certificates("tls.cert_pem", &tls.cert_pem)?;
        let key = pem::parse_private_key(&tls.key_pem)
            .map_err(|error| invalid_field_error("tls.key_pem", error))?;
        let client_certificate = pem::build_certified_key(&chain, &key).map_err(|error| {
            invalid_field_error(
                if error == PemError::ReversedChain { "tls.cert_pem" } else { "tls.key_pem" },
                error,
            )
        })?;
        let crypto_provider = Arc::new(ring::default_provider());
        Ok(Self { trusted_roots, client_certificate: Arc::new(client_certificate.into()), crypto_provider })
    }

    /// Builds the TLS configuration for a connection to the node that has `expected_identity`.
    ///
    /// # Errors
    /// Fails only if the crypto provider lacks TLS 1.3, which the `ring` provider supports.
    pub(crate) fn client_config_for(
        &self,
        expected_identity: ExpectedNodeIdentity,
    ) -> Result<rustls::ClientConfig, rustls::Error> {
        let verifier = NodeCertificateVerifier {
            trusted_roots: self.trusted_roots.clone(),
            crypto_provider: self.crypto_provider.clone(),
            expected_identity,
        };
        let mut config = rustls::ClientConfig::builder_with_provider(self.crypto_provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(self.client_certificate.clone());
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }
}

fn parse_certificates(field: &'static str, text: &str) -> Result<Vec<CertificateDer<'static>>, ConfigError> {
    pem::parse_certificates(text).map_err(|error| invalid_field_error(field, error))
}

fn invalid_field_error(field: &'static str, problem: impl ToString) -> ConfigError {
    ConfigError::Invalid { field, problem: problem.to_string() }
}

/// Verifies a node's certificate chain, and checks the identity URI in the certificate instead of a host
/// name. Both checks run during the handshake, before the client sends any request.
#[derive(Debug)]
struct NodeCertificateVerifier {
    trusted_roots: RootCertStore,
    crypto_provider: Arc<CryptoProvider>,
    expected_identity: ExpectedNodeIdentity,
}

impl ServerCertVerifier for NodeCertificateVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.crypto_provider.signature_verification_algorithms.all;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.trusted_roots,
            intermediates,
            now,
            algorithms,
        )?;
        self.expected_identity.verify_certificate(end_entity).map_err(|problem| {
            let other = OtherError(Arc::new(std::io::Error::other(problem)));
            rustls::Error::InvalidCertificate(CertificateError::Other(other))
        })?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, dss, &self.crypto_provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &self.crypto_provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.crypto_provider.signature_verification_algorithms.supported_schemes()
    }
}
