//! A certificate authority, and what it signs: certificates by which nodes and clients know each other.

use std::path::Path;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, SanType,
};
use time::OffsetDateTime;

use crate::error::CliError;
use crate::private::write_private;

/// When a certificate counts.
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
    /// Writes both so that only their owner reads them.
    pub fn write(&self, cert: &Path, key: &Path) -> Result<(), CliError> {
        write_private(cert, &self.cert_pem)?;
        write_private(key, &self.key_pem)
    }
}

/// Signs certificates.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pair: Pair,
}

impl Authority {
    /// One of its own.
    pub fn new(common_name: &str, validity: Validity) -> Result<Self, CliError> {
        let mut params = params(common_name, validity);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(unsigned)?;
        let cert_pem = params.self_signed(&key).map_err(unsigned)?.pem();
        let pair = Pair { cert_pem, key_pem: key.serialize_pem() };
        Ok(Self { issuer: Issuer::new(params, key), pair })
    }

    /// The one that was written before.
    pub fn open(cert_pem: String, key_pem: String) -> Result<Self, CliError> {
        let key = KeyPair::from_pem(&key_pem).map_err(unsigned)?;
        let issuer = Issuer::from_ca_cert_pem(&cert_pem, key).map_err(unsigned)?;
        Ok(Self { issuer, pair: Pair { cert_pem, key_pem } })
    }

    /// Its certificate, which everybody has.
    pub fn cert_pem(&self) -> &str {
        &self.pair.cert_pem
    }

    /// Its certificate and its key: who has both lets anybody into the cluster.
    pub fn pair(&self) -> &Pair {
        &self.pair
    }

    /// The certificate of a node that others reach at some hosts.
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
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params)
    }

    /// The certificate of an application or an operator.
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
