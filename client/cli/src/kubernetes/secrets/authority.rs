//! The CA that signs a region's certificates: the cluster's root CA, or an intermediate CA in other regions.
//!
//! Every certificate is renewed after half of its lifetime. A renewed root CA keeps its name and key, so the
//! old and the new root certificate verify the same chains, and clients can update at any time.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::net::IpAddr;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose,
};
use rustls::pki_types::CertificateDer;
use sojourn_files::pem;
use sojourn_toolkit::certificate_authority::{CertificateAuthority, ValidityPeriod};
use sojourn_toolkit::error::CliError;
use time::{Duration, OffsetDateTime};
use x509_parser::prelude::{GeneralName, X509Certificate, parse_x509_certificate};

use super::secret::{Entries, SecretId, required_entry};

const ROOT_LIFETIME: Duration = Duration::days(3_650);
const INTERMEDIATE_LIFETIME: Duration = Duration::days(1_825);

/// How far certificates are backdated, so that machines whose clocks are slightly behind also accept them.
const BACKDATE: Duration = Duration::hours(1);

/// A certificate, followed by its intermediate CAs, and its private key. Both are PEM text.
pub(super) struct Credential {
    pub(super) chain: String,
    pub(super) key: String,
}

impl Credential {
    /// Reads the entries `STEM.crt` and `STEM.key`.
    pub(super) fn from_entries(entries: &Entries, stem: &str) -> Option<Self> {
        let entry = |extension| entries.get(&format!("{stem}.{extension}")).cloned();
        Some(Self { chain: entry("crt")?, key: entry("key")? })
    }

    /// Returns the entries `STEM.crt` and `STEM.key`.
    pub(super) fn into_entries(self, stem: &str) -> Entries {
        Entries::from([(format!("{stem}.crt"), self.chain), (format!("{stem}.key"), self.key)])
    }

    /// Returns the first certificate, after checking that the key belongs to it.
    fn certificate(&self) -> Result<CertificateDer<'static>, pem::PemError> {
        let mut chain = pem::parse_certificates(&self.chain)?;
        pem::build_certified_key(&chain, &pem::parse_private_key(&self.key)?)?;
        Ok(chain.swap_remove(0))
    }
}

/// The owner of a certificate.
pub(super) enum Subject<'a> {
    Node {
        region: &'a str,
        name: &'a str,
        hosts: &'a [String],
    },
    Client {
        name: &'a str,
    },
    RegionCa {
        region: &'a str,
    },
    /// It has no Sojourn identity, so nodes accept it neither as a peer nor as a client.
    Server {
        host: &'a str,
    },
}

/// Generates the root CA of a cluster, as the entries of its Secret.
pub(super) fn generate_root(cluster_id: &str, now: OffsetDateTime) -> Result<Entries, CliError> {
    self_sign_root(cluster_id, &KeyPair::generate().map_err(generation_error)?, now)
}

fn self_sign_root(cluster_id: &str, key: &KeyPair, now: OffsetDateTime) -> Result<Entries, CliError> {
    let validity = ValidityPeriod { not_before: now - BACKDATE, not_after: now + ROOT_LIFETIME };
    // A path length of 1 allows each other region its intermediate CA.
    let params = ca_params(&format!("Sojourn root CA of {cluster_id}"), 1, validity);
    let chain = params.self_signed(key).map_err(generation_error)?.pem();
    Ok(Credential { chain, key: key.serialize_pem() }.into_entries("tls"))
}

/// A CA whose key is available, at one point in time.
pub(super) struct Authority {
    /// The root certificates that nodes and clients must trust.
    pub(super) trusted_roots: String,
    pub(super) expires_at: OffsetDateTime,
    credential: Credential,
    certificate: CertificateDer<'static>,
    /// The certificates between an issued certificate and a trusted root. Empty for a root CA.
    intermediates: String,
    can_issue_ca: bool,
    cluster_id: String,
    now: OffsetDateTime,
}

impl Authority {
    /// Loads the CA from the entries `tls.crt`, `tls.key` and `ca.crt`. A root CA needs no `ca.crt`.
    pub(super) fn load(
        id: &SecretId,
        entries: &Entries,
        cluster_id: &str,
        now: OffsetDateTime,
    ) -> Result<Self, CliError> {
        let unusable =
            |problem: &dyn Display| CliError::Other(format!("cannot use the CA in Secret {id}: {problem}"));
        let credential = Credential {
            chain: required_entry(id, entries, "tls.crt")?.to_owned(),
            key: required_entry(id, entries, "tls.key")?.to_owned(),
        };
        let certificate = credential.certificate().map_err(|error| unusable(&error))?;
        if KeyPair::from_pem(&credential.key).is_err() {
            return Err(unusable(&"tls.key must be in PKCS #8 format; convert it with `openssl pkey`"));
        }
        let (_, parsed) = parse_x509_certificate(&certificate).map_err(|error| unusable(&error))?;
        let constraints = parsed.basic_constraints().ok().flatten().filter(|extension| extension.value.ca);
        let constraints = constraints.ok_or_else(|| unusable(&"tls.crt is not a CA certificate"))?;
        let can_issue_ca = constraints.value.path_len_constraint != Some(0);
        let expires_at = parsed.validity().not_after.to_datetime();
        let is_root = parsed.subject() == parsed.issuer();
        let trusted_roots = match entries.get("ca.crt") {
            None if is_root => credential.chain.clone(),
            _ => required_entry(id, entries, "ca.crt")?.to_owned(),
        };
        pem::parse_certificates(&trusted_roots)
            .map_err(|error| unusable(&format_args!("ca.crt: {error}")))?;
        let intermediates = if is_root { String::new() } else { credential.chain.clone() };
        Ok(Self {
            trusted_roots,
            expires_at,
            credential,
            certificate,
            intermediates,
            can_issue_ca,
            cluster_id: cluster_id.to_owned(),
            now,
        })
    }

    /// Returns the entries of a renewed certificate for a root from [`generate_root`], if renewal is due.
    pub(super) fn renew_root_if_due(&self) -> Result<Option<Entries>, CliError> {
        if self.expires_at - self.now > ROOT_LIFETIME / 2 {
            return Ok(None);
        }
        self_sign_root(&self.cluster_id, &self.key_pair()?, self.now).map(Some)
    }

    /// Returns `current` if it is still right for `subject`, and a new certificate otherwise. `lifetime`
    /// applies to nodes and clients.
    pub(super) fn keep_or_issue(
        &self,
        current: Option<Credential>,
        subject: &Subject<'_>,
        lifetime: Duration,
    ) -> Result<Credential, CliError> {
        let lifetime = if let Subject::RegionCa { .. } = subject { INTERMEDIATE_LIFETIME } else { lifetime };
        match current.filter(|current| self.is_current(current, subject, lifetime)) {
            Some(current) => Ok(current),
            None => self.issue(subject, lifetime),
        }
    }

    fn is_current(&self, credential: &Credential, subject: &Subject<'_>, lifetime: Duration) -> bool {
        let Ok(der) = credential.certificate() else { return false };
        let Ok((_, certificate)) = parse_x509_certificate(&der) else { return false };
        let Ok((_, issuer)) = parse_x509_certificate(&self.certificate) else { return false };
        let remaining = certificate.validity().not_after.to_datetime() - self.now;
        // The upper bound makes a reduced lifetime take effect.
        (lifetime / 2..=lifetime + BACKDATE).contains(&remaining)
            && certificate.verify_signature(Some(issuer.public_key())).is_ok()
            && credential.chain.ends_with(&self.intermediates)
            && alternative_names(&certificate) == self.expected_names(subject)
    }

    fn expected_names(&self, subject: &Subject<'_>) -> BTreeSet<String> {
        let cluster_id = &self.cluster_id;
        match subject {
            Subject::Node { region, name, hosts } => {
                // An IPv6 address has several spellings.
                let normalize =
                    |host: &String| host.parse().map_or(host.clone(), |ip: IpAddr| ip.to_string());
                hosts
                    .iter()
                    .map(normalize)
                    .chain([format!("sojourn://{cluster_id}/node/{region}/{name}")])
                    .collect()
            }
            Subject::Client { name } => BTreeSet::from([format!("sojourn://{cluster_id}/client/{name}")]),
            Subject::RegionCa { .. } => BTreeSet::new(),
            Subject::Server { host } => BTreeSet::from([(*host).to_owned()]),
        }
    }

    fn issue(&self, subject: &Subject<'_>, lifetime: Duration) -> Result<Credential, CliError> {
        // Not outliving the CA makes the nodes' expiry warnings and alerts cover the CA too.
        let not_after = self.expires_at.min(self.now + lifetime);
        let validity = ValidityPeriod { not_before: self.now - BACKDATE, not_after };
        let signer =
            CertificateAuthority::from_pem(self.credential.chain.clone(), self.credential.key.clone())?;
        let issued = match subject {
            Subject::Node { region, name, hosts } => {
                let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
                signer.issue_node_cert(&self.cluster_id, region, name, &hosts, validity)?
            }
            Subject::Client { name } => signer.issue_client_cert(&self.cluster_id, name, validity)?,
            Subject::RegionCa { region } => return self.issue_region_ca(region, validity),
            Subject::Server { host } => return self.issue_server(host, validity),
        };
        Ok(Credential {
            chain: [issued.cert_pem(), &self.intermediates].concat(),
            key: issued.key_pem().to_owned(),
        })
    }

    fn issue_region_ca(&self, region: &str, validity: ValidityPeriod) -> Result<Credential, CliError> {
        if !self.can_issue_ca {
            return Err(CliError::Other(format!(
                "cannot issue a CA for region {region}, because this region's CA has a path length of 0: \
                 list {region} in the region that has the root CA"
            )));
        }
        self.sign(ca_params(&format!("Sojourn CA of {}/{region}", self.cluster_id), 0, validity))
    }

    fn issue_server(&self, host: &str, validity: ValidityPeriod) -> Result<Credential, CliError> {
        let mut params = CertificateParams::new([host.to_owned()]).map_err(generation_error)?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, "Sojourn controller");
        params.not_before = validity.not_before;
        params.not_after = validity.not_after;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.sign(params)
    }

    fn sign(&self, mut params: CertificateParams) -> Result<Credential, CliError> {
        let issuer =
            Issuer::from_ca_cert_der(&self.certificate, self.key_pair()?).map_err(generation_error)?;
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate().map_err(generation_error)?;
        let certificate = params.signed_by(&key, &issuer).map_err(generation_error)?;
        Ok(Credential { chain: certificate.pem() + self.intermediates.as_str(), key: key.serialize_pem() })
    }

    fn key_pair(&self) -> Result<KeyPair, CliError> {
        KeyPair::from_pem(&self.credential.key).map_err(generation_error)
    }
}

/// Returns a certificate's subject alternative names as text.
fn alternative_names(certificate: &X509Certificate<'_>) -> BTreeSet<String> {
    let Ok(Some(extension)) = certificate.subject_alternative_name() else { return BTreeSet::new() };
    let as_text = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(text) | GeneralName::URI(text) => Some((*text).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok().map(|ip| ip.to_string())
        }
        _ => None,
    };
    extension.value.general_names.iter().filter_map(as_text).collect()
}

fn ca_params(common_name: &str, path_length: u8, validity: ValidityPeriod) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = validity.not_before;
    params.not_after = validity.not_after;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(path_length));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn generation_error(error: rcgen::Error) -> CliError {
    CliError::Other(format!("cannot generate a certificate: {error}"))
}
