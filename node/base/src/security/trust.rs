//! Verifies certificates against the cluster's CAs and CRLs.
//!
//! rustls checks only the first CRL with the issuer's name, and fails the handshake if a different key signed
//! that CRL. It would therefore ignore an appended CRL, and break the rotation to a new CA with the same
//! subject. This module checks every CRL instead.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};
use webpki::{
    CertRevocationList, EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter, OwnedCertRevocationList,
    RevocationOptions, RevocationOptionsBuilder, UnknownStatusPolicy,
};
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

/// The cluster's trusted CAs and their certificate revocation lists (CRLs).
#[derive(Debug)]
pub(super) struct TrustStore {
    pub(super) root_certificates: Arc<RootCertStore>,
    crls: Vec<CertRevocationList<'static>>,
}

impl TrustStore {
    /// Parses the certificate revocation lists and creates the trust store. If a list is unsupported, the
    /// error gives its position in `lists`.
    pub(super) fn new(
        roots: RootCertStore,
        lists: &[CertificateRevocationListDer<'_>],
    ) -> Result<Self, String> {
        let parse = |(number, list): (usize, &CertificateRevocationListDer<'_>)| {
            OwnedCertRevocationList::from_der(list).map(Into::into).map_err(|error| {
                format!(
                    "CRL {number} is unsupported ({error}); it must be a complete v2 CRL with a CRL number"
                )
            })
        };
        Ok(Self {
            root_certificates: Arc::new(roots),
            crls: (1..).zip(lists).map(parse).collect::<Result<_, _>>()?,
        })
    }

    /// Returns whether `chain` leads to a trusted CA and is not revoked. Does not check the extended key
    /// usage.
    pub(super) fn is_chain_trusted(&self, chain: &[CertificateDer<'_>], time: UnixTime) -> bool {
        chain.split_first().is_some_and(|(leaf, intermediates)| {
            self.verify_chain(leaf, intermediates, time, None).is_ok()
                && !self.is_revoked(leaf, intermediates, time)
        })
    }

    /// Returns whether any CRL revokes a certificate in the chain. A CRL applies only to certificates issued
    /// by the key that signed the CRL. An expired CRL still applies.
    fn is_revoked(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        time: UnixTime,
    ) -> bool {
        let chain: Vec<_> = intermediates.iter().chain([leaf]).flat_map(EndEntityCert::try_from).collect();
        // Signature checks are expensive, so skip the CRLs that list none of the chain's serial numbers.
        let lists_any_serial = |list: &&CertRevocationList<'_>| {
            chain.iter().any(|certificate| !matches!(list.find_serial(certificate.serial()), Ok(None)))
        };
        // Verify against one CRL at a time, because webpki uses only the first CRL that matches the issuer.
        self.crls.iter().filter(lists_any_serial).any(|list| {
            let lists = [list];
            let options = RevocationOptionsBuilder::new(&lists).ok();
            // One CRL cannot cover every issuer in the chain, so allow certificates with an unknown status.
            let options =
                options.map(|options| options.with_status_policy(UnknownStatusPolicy::Allow).build());
            let verified = self.verify_chain(leaf, intermediates, time, options);
            matches!(verified, Err(webpki::Error::CertRevoked | webpki::Error::IssuerNotCrlSigner))
        })
    }

    fn verify_chain(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        time: UnixTime,
        revocation: Option<RevocationOptions<'_>>,
    ) -> Result<(), webpki::Error> {
        let algorithms = crypto_provider().signature_verification_algorithms.all;
        let leaf = EndEntityCert::try_from(leaf)?;
        leaf.verify_for_usage(
            algorithms,
            &self.root_certificates.roots,
            intermediates,
            time,
            AcceptAnyKeyUsage,
            revocation,
            None,
        )
        .map(drop)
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

/// A validator that accepts any extended key usage in a certificate, because the TLS handshake already checks
/// the usage.
struct AcceptAnyKeyUsage;

impl ExtendedKeyUsageValidator for AcceptAnyKeyUsage {
    fn validate(&self, _: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        Ok(())
    }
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
