//! A certificate authority (CA) that issues the mTLS certificates of nodes and clients.

use std::path::Path;

use rand::Rng;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, SanType,
};
use sojourn_node::internal::timestamped_serial;
use time::OffsetDateTime;

use crate::error::CliError;
use crate::host;
use crate::private_files::write_private_file;

/// The period in which a certificate is valid.
#[derive(Clone, Copy, Debug)]
pub struct ValidityPeriod {
    /// The start of the validity period.
    pub not_before: OffsetDateTime,
    /// The end of the validity period.
    pub not_after: OffsetDateTime,
}

/// A certificate and its private key.
pub struct CertAndKey {
    cert_pem: String,
    key_pem: String,
}

impl CertAndKey {
    /// Returns the certificate in PEM format.
    pub fn cert_pem(&self) -> &str {
        &self.cert_pem
    }

    /// Returns the private key in PEM format.
    pub fn key_pem(&self) -> &str {
        &self.key_pem
    }

    /// Writes the certificate and the key to files that only their owner can read.
    pub fn write_pem_files(&self, cert: &Path, key: &Path) -> Result<(), CliError> {
        write_private_file(cert, &self.cert_pem)?;
        write_private_file(key, &self.key_pem)
    }
}

/// A CA that issues node and client certificates.
pub struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    cert_and_key: CertAndKey,
}

impl CertificateAuthority {
    /// Generates a self-signed CA with a new key.
    pub fn new(common_name: &str, validity: ValidityPeriod) -> Result<Self, CliError> {
        let mut params = base_cert_params(common_name, validity);
        // A path length of 0 forbids intermediate CAs.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().map_err(rcgen_error_to_cli_error)?;
        let cert_pem = params.self_signed(&key).map_err(rcgen_error_to_cli_error)?.pem();
        let cert_and_key = CertAndKey { cert_pem, key_pem: key.serialize_pem() };
        Ok(Self { issuer: Issuer::new(params, key), cert_and_key })
    }

    /// Loads an existing CA from its PEM-encoded certificate and private key.
    pub fn from_pem(cert_pem: String, key_pem: String) -> Result<Self, CliError> {
        let key = KeyPair::from_pem(&key_pem).map_err(rcgen_error_to_cli_error)?;
        let issuer = Issuer::from_ca_cert_pem(&cert_pem, key).map_err(rcgen_error_to_cli_error)?;
        Ok(Self { issuer, cert_and_key: CertAndKey { cert_pem, key_pem } })
    }

    /// Returns the CA certificate, which is public and is distributed to every node and client.
    pub fn cert_pem(&self) -> &str {
        &self.cert_and_key.cert_pem
    }

    /// Returns the CA certificate and its private key. Anyone who has the key can grant access to the
    /// cluster.
    pub fn cert_and_key(&self) -> &CertAndKey {
        &self.cert_and_key
    }

    /// Issues a certificate for a node. `hosts` are the DNS names and IP addresses at which the node is
    /// reached.
    pub fn issue_node_cert(
        &self,
        cluster_id: &str,
        region: &str,
        name: &str,
        hosts: &[&str],
        validity: ValidityPeriod,
    ) -> Result<CertAndKey, CliError> {
        let mut params = base_cert_params(name, validity);
        let uri = format!("sojourn://{cluster_id}/node/{region}/{name}");
        params.subject_alt_names = vec![SanType::URI(uri.try_into().map_err(rcgen_error_to_cli_error)?)];
        for host in hosts {
            params.subject_alt_names.push(match host.parse() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) => SanType::DnsName((*host).try_into().map_err(rcgen_error_to_cli_error)?),
            });
        }
        // Nodes both accept and open TLS connections, so the certificate must be valid for both roles.
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.generate_key_and_sign(params)
    }

    /// Issues a client certificate for an application or an operator.
    pub fn issue_client_cert(
        &self,
        cluster_id: &str,
        name: &str,
        validity: ValidityPeriod,
    ) -> Result<CertAndKey, CliError> {
        let mut params = base_cert_params(name, validity);
        let uri = format!("sojourn://{cluster_id}/client/{name}");
        params.subject_alt_names = vec![SanType::URI(uri.try_into().map_err(rcgen_error_to_cli_error)?)];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.generate_key_and_sign(params)
    }

    fn generate_key_and_sign(&self, mut params: CertificateParams) -> Result<CertAndKey, CliError> {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.serial_number = Some(timestamped_serial(host::now_unix_ms(), host::new_rng().random()).into());
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(rcgen_error_to_cli_error)?;
        let cert_pem = params.signed_by(&key, &self.issuer).map_err(rcgen_error_to_cli_error)?.pem();
        Ok(CertAndKey { cert_pem, key_pem: key.serialize_pem() })
    }
}

fn rcgen_error_to_cli_error(error: rcgen::Error) -> CliError {
    CliError::Other(format!("cannot generate a certificate: {error}"))
}

fn base_cert_params(common_name: &str, validity: ValidityPeriod) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    (params.not_before, params.not_after) = (validity.not_before, validity.not_after);
    params
}
