//! The values of libpq's `sslmode`.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::credentials::{tls_config, trusted_roots};
use crate::error::ForwardError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TlsMode {
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

impl TlsMode {
    pub(super) fn parse(ssl_mode: Option<&str>, has_ca_file: bool) -> Result<Self, &'static str> {
        match (ssl_mode, has_ca_file) {
            (Some("disable"), false) => Ok(Self::Disable),
            (Some("allow"), false) => Ok(Self::Allow),
            (Some("prefer") | None, false) => Ok(Self::Prefer),
            (Some("require"), false) => Ok(Self::Require),
            (Some("require" | "verify-ca"), true) => Ok(Self::VerifyCa),
            (Some("verify-full"), _) | (None, true) => Ok(Self::VerifyFull),
            (Some("disable" | "allow" | "prefer"), true) => {
                Err("--destination-ca-file needs the sslmode require, verify-ca or verify-full")
            }
            // Anyone can get a certificate for some name from a public CA.
            (Some("verify-ca"), false) => Err("sslmode=verify-ca needs --destination-ca-file"),
            (Some(_), _) => Err("sslmode must be disable, allow, prefer, require, verify-ca or verify-full"),
        }
    }

    /// Returns the library's mode for the first attempt, and for a second one if the server rejects the first.
    pub(super) fn attempts(self) -> (SslMode, Option<SslMode>) {
        match self {
            Self::Disable => (SslMode::Disable, None),
            Self::Allow => (SslMode::Disable, Some(SslMode::Prefer)),
            Self::Prefer => (SslMode::Prefer, Some(SslMode::Disable)),
            Self::Require | Self::VerifyCa | Self::VerifyFull => (SslMode::Require, None),
        }
    }

    pub(super) fn connector(self, ca_file: Option<&Path>) -> Result<MakeRustlsConnect, ForwardError> {
        let mut config = tls_config(ca_file)?;
        // `sslnegotiation=direct` requires it.
        config.alpn_protocols = vec![b"postgresql".to_vec()];
        if self != Self::VerifyFull {
            let verifier = AnyHostVerifier {
                roots: (self == Self::VerifyCa).then(|| trusted_roots(ca_file)).transpose()?,
                algorithms: config.crypto_provider().signature_verification_algorithms,
            };
            config.dangerous().set_certificate_verifier(Arc::new(verifier));
        }
        Ok(MakeRustlsConnect::new(config))
    }
}

/// Ignores the host name, and without `roots` also the issuer. The server must still prove that it has the
/// certificate's key, because SCRAM channel binding relies on that.
#[derive(Debug)]
struct AnyHostVerifier {
    roots: Option<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for AnyHostVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(roots) = &self.roots {
            let certificate = ParsedCertificate::try_from(end_entity)?;
            verify_server_cert_signed_by_trust_anchor(
                &certificate,
                roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
