//! The facts about a certificate that revocations refer to.

use std::fmt::Write;

use x509_parser::prelude::{FromDer, X509Certificate};

use super::identity::{IdentityError, PeerIdentity};
use super::own_certificate::validity_ms;

/// Starts a serial number whose next six bytes are the time of issue, in milliseconds since the Unix epoch.
const TIMESTAMPED_SERIAL_PREFIX: [u8; 6] = *b"SojIs1";

/// Describes a node or client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The identity in the certificate.
    pub identity: PeerIdentity,
    /// `node/NAME` or `client/NAME`. It has no region, because node names are unique in the cluster.
    pub owner: String,
    /// The SHA-256 hash of the public key, in hexadecimal. A hash of the whole certificate would not identify it, because
    /// anyone can derive a second valid ECDSA signature.
    pub key_sha256: String,
    /// The time in a timestamped serial number, or else the start of the validity period.
    pub issued_at_ms: u64,
    /// The end of the validity period.
    pub expires_at_ms: u64,
}

impl CertificateInfo {
    /// Parses a DER certificate without verifying it.
    ///
    /// # Errors
    /// Fails unless the certificate has an identity in the cluster `cluster_id`.
    pub fn parse(der: &[u8], cluster_id: &str) -> Result<Self, IdentityError> {
        let identity = PeerIdentity::from_certificate(der, cluster_id)?;
        let (_, certificate) = X509Certificate::from_der(der).map_err(|_| IdentityError::Unreadable)?;
        let digest = ring::digest::digest(&ring::digest::SHA256, certificate.public_key().raw);
        let mut key_sha256 = String::new();
        for byte in digest.as_ref() {
            // Writing to a string cannot fail.
            let _ = write!(key_sha256, "{byte:02x}");
        }
        let validity = validity_ms(der);
        Ok(Self {
            owner: match &identity {
                PeerIdentity::Node { name, .. } => node_owner(name),
                PeerIdentity::Client { name } => client_owner(name),
            },
            identity,
            key_sha256,
            issued_at_ms: time_in_serial(certificate.raw_serial()).unwrap_or(*validity.start()),
            expires_at_ms: *validity.end(),
        })
    }
}

/// Returns the [`CertificateInfo::owner`] of a node's certificates.
#[must_use]
pub fn node_owner(name: &str) -> String {
    format!("node/{name}")
}

/// Returns the [`CertificateInfo::owner`] of a client's certificates.
#[must_use]
pub fn client_owner(name: &str) -> String {
    format!("client/{name}")
}

/// Returns a serial number that records when its certificate was issued. The validity period is backdated, so it cannot
/// show that a certificate is newer than a revocation.
#[must_use]
pub fn timestamped_serial(issued_at_ms: u64, random: [u8; 8]) -> Vec<u8> {
    [&TIMESTAMPED_SERIAL_PREFIX[..], &issued_at_ms.to_be_bytes()[2..], &random].concat()
}

fn time_in_serial(serial: &[u8]) -> Option<u64> {
    let time = serial.strip_prefix(&TIMESTAMPED_SERIAL_PREFIX)?.first_chunk::<6>()?;
    Some(time.iter().fold(0, |ms, byte| (ms << 8) | u64::from(*byte)))
}
