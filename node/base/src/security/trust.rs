//! Applies the cluster's CAs and CRLs to client certificates, and summarizes them for comparison between nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};
use sojourn_files::internal::trust::TrustStore;
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

/// What a node's CA and CRL files mean, regardless of their order, comments and dates.
#[derive(Debug)]
pub struct TrustSummary {
    /// The subject, public key and name constraints of each CA. Renewing a CA's certificate changes none of them.
    pub authorities: BTreeSet<[Vec<u8>; 3]>,
    /// The issuer and serial number of each revoked certificate, and whether one of the CAs signed its list.
    pub revocations: BTreeSet<(Vec<u8>, Vec<u8>, bool)>,
}

impl TrustSummary {
    pub(super) fn new(roots: &RootCertStore) -> Self {
        let authorities = roots.roots.iter().map(|root| {
            let constraints = root.name_constraints.as_deref().unwrap_or_default();
            [root.subject.to_vec(), root.subject_public_key_info.to_vec(), constraints.to_vec()]
        });
        Self { authorities: authorities.collect(), revocations: BTreeSet::new() }
    }

    pub(super) fn add_crl(
        &mut self,
        crl: &CertificateRevocationListDer<'_>,
        ca_certificates: &[CertificateDer<'_>],
    ) {
        let is_signed = is_crl_signed_by_any_ca(crl, ca_certificates);
        let Ok((_, parsed)) = CertificateRevocationList::from_der(crl) else {
            // The verifier has its own parser, so the list may still be in effect.
            self.revocations.insert((crl.to_vec(), Vec::new(), is_signed));
            return;
        };
        for revoked in parsed.iter_revoked_certificates() {
            self.revocations.insert((
                parsed.issuer().as_raw().to_vec(),
                revoked.raw_serial().to_vec(),
                is_signed,
            ));
        }
    }
}

/// Returns whether any of `ca_certificates` signed `crl`.
pub(super) fn is_crl_signed_by_any_ca(
    crl: &CertificateRevocationListDer<'_>,
    ca_certificates: &[CertificateDer<'_>],
) -> bool {
    let Ok((_, crl)) = CertificateRevocationList::from_der(crl) else { return false };
    let mut ca_certificates =
        ca_certificates.iter().flat_map(|ca_certificate| X509Certificate::from_der(ca_certificate));
    ca_certificates.any(|(_, ca_certificate)| crl.verify_signature(ca_certificate.public_key()).is_ok())
}

/// Wraps the standard client certificate verifier with CRL checks, so that a revoked client receives the
/// `certificate_revoked` TLS alert.
#[derive(Debug)]
pub(super) struct CrlClientVerifier {
    pub(super) standard_verifier: Arc<dyn ClientCertVerifier>,
    pub(super) trust_store: Arc<TrustStore>,
}

impl ClientCertVerifier for CrlClientVerifier {
    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let verified = self.standard_verifier.verify_client_cert(leaf, intermediates, now)?;
        if self.trust_store.is_revoked(leaf, intermediates, now) {
            return Err(CertificateError::Revoked.into());
        }
        Ok(verified)
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.standard_verifier.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.standard_verifier.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.standard_verifier.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard_verifier.supported_verify_schemes()
    }
}

pub(super) fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
