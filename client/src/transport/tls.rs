//! The client's TLS settings. On the gRPC port, a node is identified by the URI in its certificate instead of a
//! host name, so its address can change freely.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::SingleCertAndKey;
use rustls::{CertificateError, DigitallySignedStruct, OtherError, RootCertStore, SignatureScheme};
use sojourn_files::internal::trust::TrustStore;
use sojourn_files::pem::{self, PemError};

use super::identity::ExpectedNodeIdentity;
use crate::config::{ConfigError, TlsConfig};

/// The client's trusted CAs, CRLs, certificate and key, parsed once for all handshakes.
///
/// A setter that fails changes nothing. Its error names the field, but never includes its content.
#[derive(Clone)]
pub(crate) struct TlsCredentials {
    trusted_roots: Arc<RootCertStore>,
    crls: Arc<[CertificateRevocationListDer<'static>]>,
    /// Combines the two fields above. It is `None` without CRLs.
    crl_checker: Option<Arc<TrustStore>>,
    client_certificate: Option<Arc<SingleCertAndKey>>,
}

impl TlsCredentials {
    /// Creates credentials that trust no server.
    pub(crate) fn empty() -> Self {
        Self {
            trusted_roots: Arc::new(RootCertStore::empty()),
            crls: Arc::default(),
            crl_checker: None,
            client_certificate: None,
        }
    }

    pub(crate) fn set_ca(&mut self, pem: &str) -> Result<(), ConfigError> {
        self.set_trust(parse_roots(pem)?, self.crls.clone())
    }

    pub(crate) fn set_system_cas(&mut self) -> Result<(), ConfigError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if roots.is_empty() {
            return Err(invalid_field_error(
                "ca_file",
                "is required, because this system has no CA certificates",
            ));
        }
        self.set_trust(roots, self.crls.clone())
    }

    pub(crate) fn set_crls(&mut self, pem: &str) -> Result<(), ConfigError> {
        let crls =
            pem::parse_revocation_lists(pem).map_err(|error| invalid_field_error("crl_file", error))?;
        self.set_trust((*self.trusted_roots).clone(), crls.into())
    }

    /// Replaces the CAs, the certificate and the key.
    pub(crate) fn set_certificates(&mut self, tls: &TlsConfig) -> Result<(), ConfigError> {
        let roots = parse_roots(&tls.ca_pem)?;
        let chain = parse_certificates("tls.cert_pem", &tls.cert_pem)?;
        let key = pem::parse_private_key(&tls.key_pem)
            .map_err(|error| invalid_field_error("tls.key_pem", error))?;
        let client_certificate = pem::build_certified_key(&chain, &key).map_err(|error| {
            invalid_field_error(
                if error == PemError::ReversedChain { "tls.cert_pem" } else { "tls.key_pem" },
                error,
            )
        })?;
        self.set_trust(roots, self.crls.clone())?;
        self.client_certificate = Some(Arc::new(client_certificate.into()));
        Ok(())
    }

    fn set_trust(
        &mut self,
        roots: RootCertStore,
        crls: Arc<[CertificateRevocationListDer<'static>]>,
    ) -> Result<(), ConfigError> {
        let store = TrustStore::new(roots, &crls).map_err(|error| invalid_field_error("crl_file", error))?;
        self.trusted_roots = store.root_certificates.clone();
        self.crl_checker = (!crls.is_empty()).then(|| Arc::new(store));
        self.crls = crls;
        Ok(())
    }

    /// Returns true if there are no CRLs, or if `chain` leads to a trusted CA and none of them revokes it.
    pub(super) fn passes_crl_check(&self, chain: &[CertificateDer<'_>], time: UnixTime) -> bool {
        self.crl_checker.as_ref().is_none_or(|store| store.is_chain_trusted(chain, time))
    }

    /// Builds the TLS configuration for one connection. Without an expected node, it verifies the host name, and
    /// also allows TLS 1.2 for load balancers.
    pub(super) fn client_config(
        &self,
        expected_node: Option<ExpectedNodeIdentity>,
    ) -> Result<rustls::ClientConfig, rustls::Error> {
        let crypto_provider = Arc::new(ring::default_provider());
        let trusted_roots = self.trusted_roots.clone();
        let builder = rustls::ClientConfig::builder_with_provider(crypto_provider.clone());
        let builder = match expected_node {
            Some(expected_identity) => {
                let verifier = NodeCertificateVerifier { trusted_roots, crypto_provider, expected_identity };
                builder
                    .with_protocol_versions(&[&rustls::version::TLS13])?
                    .dangerous()
                    .with_custom_certificate_verifier(Arc::new(verifier))
            }
            None => builder.with_safe_default_protocol_versions()?.with_root_certificates(trusted_roots),
        };
        let mut config = match self.client_certificate.clone() {
            Some(certificate) => builder.with_client_cert_resolver(certificate),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }
}

fn parse_roots(pem: &str) -> Result<RootCertStore, ConfigError> {
    let mut roots = RootCertStore::empty();
    for certificate in parse_certificates("tls.ca_pem", pem)? {
        roots
            .add(certificate)
            .map_err(|_| invalid_field_error("tls.ca_pem", "is not a valid CA certificate"))?;
    }
    Ok(roots)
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
    trusted_roots: Arc<RootCertStore>,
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
