//! Verifies certificates against CAs and CRLs.
//!
//! rustls checks only the first CRL with the issuer's name, and fails the handshake if a different key signed
//! that CRL. It would therefore ignore an appended CRL, and break the rotation to a new CA with the same
//! subject. This module checks every CRL instead.

use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime};
use webpki::{
    CertRevocationList, EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter, OwnedCertRevocationList,
    RevocationOptions, RevocationOptionsBuilder, UnknownStatusPolicy,
};

/// Trusted CAs and their certificate revocation lists (CRLs).
#[derive(Debug)]
pub struct TrustStore {
    /// The trusted CAs.
    pub root_certificates: Arc<RootCertStore>,
    crls: Vec<CertRevocationList<'static>>,
}

impl TrustStore {
    /// Parses the certificate revocation lists and creates the trust store.
    ///
    /// # Errors
    /// Fails if a list is unsupported. The error gives its position in `lists`.
    pub fn new(roots: RootCertStore, lists: &[CertificateRevocationListDer<'_>]) -> Result<Self, String> {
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
    #[must_use]
    pub fn is_chain_trusted(&self, chain: &[CertificateDer<'_>], time: UnixTime) -> bool {
        chain.split_first().is_some_and(|(leaf, intermediates)| {
            self.verify_chain(leaf, intermediates, time, None).is_ok()
                && !self.is_revoked(leaf, intermediates, time)
        })
    }

    /// Returns whether any CRL revokes a certificate in the chain. A CRL applies only to certificates issued
    /// by the key that signed the CRL. An expired CRL still applies.
    #[must_use]
    pub fn is_revoked(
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
        let algorithms = rustls::crypto::ring::default_provider().signature_verification_algorithms.all;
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

/// A validator that accepts any extended key usage in a certificate, because the TLS handshake already checks
/// the usage.
struct AcceptAnyKeyUsage;

impl ExtendedKeyUsageValidator for AcceptAnyKeyUsage {
    fn validate(&self, _: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        Ok(())
    }
}
