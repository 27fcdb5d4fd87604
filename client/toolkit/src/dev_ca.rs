//! Generates the development certificates of a local cluster: one for each node, and one for a client. The
//! CA's private key is never saved.

use std::path::PathBuf;

use rcgen::date_time_ymd;

use crate::certificate_authority::{CertAndKey, CertificateAuthority, ValidityPeriod};
use crate::error::CliError;
use crate::private_files::{create_private_dir, write_private_file};

/// The name in the local cluster's only client certificate.
pub(crate) const DEV_CLIENT_NAME: &str = "client";

/// The directory that contains a local cluster's certificates and keys.
#[derive(Clone, Debug)]
pub struct TlsDir {
    dir: PathBuf,
    /// A host for which new node certificates are valid, in addition to `localhost` and 127.0.0.1.
    extra_node_host: Option<String>,
}

impl TlsDir {
    /// Wraps the path `dir`, without creating the directory.
    pub fn new(dir: PathBuf) -> Self {
        Self { dir, extra_node_host: None }
    }

    /// Makes new node certificates valid for `host` too.
    pub(crate) fn with_extra_node_host(self, host: Option<String>) -> Self {
        Self { extra_node_host: host, ..self }
    }

    /// Returns the path of the CA certificate.
    pub(crate) fn ca_path(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    /// Returns the path of the certificate of the node or client called `name`.
    pub(crate) fn cert_path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.pem"))
    }

    /// Returns the path of the private key of the node or client called `name`.
    pub(crate) fn key_path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.key"))
    }

    /// Regenerates all certificates if any certificate or key is missing. `nodes` contains `(region, name)`
    /// pairs.
    pub fn ensure_certificates_exist(
        &self,
        cluster_id: &str,
        nodes: &[(String, String)],
    ) -> Result<(), CliError> {
        let names = nodes.iter().map(|(_, name)| name.as_str()).chain([DEV_CLIENT_NAME]);
        if self.ca_path().exists()
            && names.into_iter().all(|name| self.cert_path(name).exists() && self.key_path(name).exists())
        {
            return Ok(());
        }
        // The previous CA's key was not saved, so it cannot sign a missing certificate. Start over with a new
        // CA.
        create_private_dir(&self.dir)?;
        let validity =
            ValidityPeriod { not_before: date_time_ymd(2024, 1, 1), not_after: date_time_ymd(2049, 12, 31) };
        let authority =
            CertificateAuthority::new(&format!("Sojourn development CA of {cluster_id}"), validity)?;
        write_private_file(&self.ca_path(), authority.cert_pem())?;
        let hosts: Vec<_> =
            ["localhost", "127.0.0.1"].into_iter().chain(self.extra_node_host.as_deref()).collect();
        for (region, name) in nodes {
            let pair = authority.issue_node_cert(cluster_id, region, name, &hosts, validity)?;
            self.write_cert_and_key(name, &pair)?;
        }
        self.write_cert_and_key(
            DEV_CLIENT_NAME,
            &authority.issue_client_cert(cluster_id, DEV_CLIENT_NAME, validity)?,
        )
    }

    fn write_cert_and_key(&self, name: &str, pair: &CertAndKey) -> Result<(), CliError> {
        pair.write_pem_files(&self.cert_path(name), &self.key_path(name))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, PrivateKeyDer};
    use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

    use super::*;

    fn temp_tls_dir() -> (tempfile::TempDir, TlsDir) {
        let dir = tempfile::tempdir().unwrap();
        let tls = TlsDir::new(dir.path().join("tls"));
        tls.ensure_certificates_exist("dev", &[("eu".into(), "eu-1".into())]).unwrap();
        (dir, tls)
    }

    fn uri_sans(path: &Path) -> Vec<String> {
        let der = CertificateDer::from_pem_file(path).unwrap();
        let (_, certificate) = X509Certificate::from_der(&der).unwrap();
        let names = certificate.subject_alternative_name().unwrap().unwrap().value;
        let uri = |name: &GeneralName<'_>| match name {
            GeneralName::URI(uri) => Some((*uri).to_owned()),
            _ => None,
        };
        names.general_names.iter().filter_map(uri).collect()
    }

    #[test]
    fn each_certificate_has_exactly_one_uri_san() {
        let (_dir, tls) = temp_tls_dir();
        assert_eq!(uri_sans(&tls.cert_path("eu-1")), ["sojourn://dev/node/eu/eu-1"]);
        assert_eq!(uri_sans(&tls.cert_path(DEV_CLIENT_NAME)), ["sojourn://dev/client/client"]);
    }

    #[test]
    fn private_keys_are_valid_and_owner_only() {
        let (_dir, tls) = temp_tls_dir();
        PrivateKeyDer::from_pem_file(tls.key_path("eu-1")).unwrap();
        let mode = fs::metadata(tls.key_path("eu-1")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn keeps_existing_certificates() {
        let (_dir, tls) = temp_tls_dir();
        let before = fs::read(tls.cert_path("eu-1")).unwrap();
        tls.ensure_certificates_exist("dev", &[("eu".into(), "eu-1".into())]).unwrap();
        assert_eq!(fs::read(tls.cert_path("eu-1")).unwrap(), before);
    }
}
