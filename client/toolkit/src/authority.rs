//! A certificate authority (CA) that issues the mTLS certificates of nodes and clients.

use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, SanType,
};
use time::OffsetDateTime;

use crate::error::CliError;
use crate::private::write_private;

/// The period in which a certificate is valid.
#[derive(Clone, Copy, Debug)]
pub struct Validity {
    pub from: OffsetDateTime,
    pub until: OffsetDateTime,
}

/// A certificate and its private key.
pub struct Pair {
    cert_pem: String,
    key_pem: String,
}

impl Pair {
    /// Writes the certificate and the key to files that only their owner can read.
    pub fn write(&self, cert: &Path, key: &Path) -> Result<(), CliError> {
        write_private(cert, &self.cert_pem)?;
        write_private(key, &self.key_pem)
    }
}

/// A CA that issues node and client certificates.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pair: Pair,
}

impl Authority {
    /// Generates a self-signed CA with a new key.
    pub fn new(common_name: &str, validity: Validity) -> Result<Self, CliError> {
        let mut params = params(common_name, validity);
        // A path length of 0 forbids intermediate CAs.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(unsigned)?;
        let cert_pem = params.self_signed(&key).map_err(unsigned)?.pem();
        let pair = Pair { cert_pem, key_pem: key.serialize_pem() };
        Ok(Self { issuer: Issuer::new(params, key), pair })
    }

    /// Loads an existing CA from its PEM-encoded certificate and private key.
    pub fn open(cert_pem: String, key_pem: String) -> Result<Self, CliError> {
        let key = KeyPair::from_pem(&key_pem).map_err(unsigned)?;
        let issuer = Issuer::from_ca_cert_pem(&cert_pem, key).map_err(unsigned)?;
        Ok(Self { issuer, pair: Pair { cert_pem, key_pem } })
    }

    /// Returns the CA certificate, which is public and is distributed to every node and client.
    pub fn cert_pem(&self) -> &str {
        &self.pair.cert_pem
    }

    /// Returns the CA certificate and its private key. Anyone who has the key can grant access to the
    /// cluster.
    pub fn pair(&self) -> &Pair {
        &self.pair
    }

    /// Issues a certificate for a node. `hosts` are the DNS names and IP addresses at which the node is
    /// reached.
    pub fn node(
        &self,
        cluster_id: &str,
        region: &str,
        name: &str,
        hosts: &[&str],
        validity: Validity,
    ) -> Result<Pair, CliError> {
        let mut params = params(name, validity);
        let uri = format!("sojourn://{cluster_id}/node/{region}/{name}");
        params.subject_alt_names = vec![SanType::URI(uri.try_into().map_err(unsigned)?)];
        for host in hosts {
            params.subject_alt_names.push(match host.parse() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => SanType::DnsName((*host).try_into().map_err(unsigned)?),
            });
        }
        // Nodes both accept and open TLS connections, so the certificate must be valid for both roles.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params)
    }

    /// Issues a client certificate for an application or an operator.
    pub fn client(&self, cluster_id: &str, name: &str, validity: Validity) -> Result<Pair, CliError> {
        let mut params = params(name, validity);
        let uri = format!("sojourn://{cluster_id}/client/{name}");
        params.subject_alt_names = vec![SanType::URI(uri.try_into().map_err(unsigned)?)];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params)
    }

    fn sign(&self, mut params: CertificateParams) -> Result<Pair, CliError> {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(unsigned)?;
        let cert_pem = params.signed_by(&key, &self.issuer).map_err(unsigned)?.pem();
        Ok(Pair { cert_pem, key_pem: key.serialize_pem() })
    }
}

fn unsigned(error: rcgen::Error) -> CliError {
    CliError::Failed(format!("cannot generate a certificate: {error}"))
}

fn params(common_name: &str, validity: Validity) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    (params.not_before, params.not_after) = (validity.from, validity.until);
    params
}
