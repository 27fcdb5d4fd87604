//! Generates the development certificates of a local cluster: one for each node, and one for a client. The
//! CA's private key is never saved.

use std::path::PathBuf;

use rcgen::date_time_ymd;

use crate::authority::{Authority, Pair, Validity};
use crate::error::CliError;
use crate::private::{make_private_dir, write_private};

/// The name in the local cluster's only client certificate.
pub(crate) const CLIENT_NAME: &str = "client";

/// The directory that contains a local cluster's certificates and keys.
#[derive(Clone, Debug)]
pub struct TlsDir {
    dir: PathBuf,
}

impl TlsDir {
    /// Wraps the path `dir`, without creating the directory.
    pub fn new(dir: PathBuf) -> Self {
        Self { dir }
    }

    /// Returns the path of the CA certificate.
    pub(crate) fn ca(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    /// Returns the path of the certificate of the node or client called `name`.
    pub(crate) fn cert(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.pem"))
    }

    /// Returns the path of the private key of the node or client called `name`.
    pub(crate) fn key(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.key"))
    }

    /// Regenerates all certificates if any certificate or key is missing. `nodes` contains `(region, name)`
    /// pairs.
    pub fn prepare(&self, cluster_id: &str, nodes: &[(String, String)]) -> Result<(), CliError> {
        let names = nodes.iter().map(|(_, name)| name.as_str()).chain([CLIENT_NAME]);
        if self.ca().exists()
            && names.into_iter().all(|name| self.cert(name).exists() && self.key(name).exists())
        {
            return Ok(());
        }
        // The previous CA's key was not saved, so it cannot sign a missing certificate. Start over with a new
        // CA.
        make_private_dir(&self.dir)?;
        let validity = Validity { from: date_time_ymd(2024, 1, 1), until: date_time_ymd(2049, 12, 31) };
        let authority = Authority::new(&format!("Sojourn development CA of {cluster_id}"), validity)?;
        write_private(&self.ca(), authority.cert_pem())?;
        for (region, name) in nodes {
            let pair = authority.node(cluster_id, region, name, &["localhost", "127.0.0.1"], validity)?;
            self.write_pair(name, &pair)?;
        }
        self.write_pair(CLIENT_NAME, &authority.client(cluster_id, CLIENT_NAME, validity)?)
    }

    fn write_pair(&self, name: &str, pair: &Pair) -> Result<(), CliError> {
        pair.write(&self.cert(name), &self.key(name))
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

    fn prepared() -> (tempfile::TempDir, TlsDir) {
        let dir = tempfile::tempdir().unwrap();
        let tls = TlsDir::new(dir.path().join("tls"));
        tls.prepare("dev", &[("eu".into(), "eu-1".into())]).unwrap();
        (dir, tls)
    }

    fn uris(path: &Path) -> Vec<String> {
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
    fn each_certificate_has_exactly_one_uri_name() {
        let (_dir, tls) = prepared();
        assert_eq!(uris(&tls.cert("eu-1")), ["sojourn://dev/node/eu/eu-1"]);
        assert_eq!(uris(&tls.cert(CLIENT_NAME)), ["sojourn://dev/client/client"]);
    }

    #[test]
    fn keys_parse_and_only_the_owner_reads_them() {
        let (_dir, tls) = prepared();
        PrivateKeyDer::from_pem_file(tls.key("eu-1")).unwrap();
        let mode = fs::metadata(tls.key("eu-1")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn certificates_that_are_there_stay() {
        let (_dir, tls) = prepared();
        let before = fs::read(tls.cert("eu-1")).unwrap();
        tls.prepare("dev", &[("eu".into(), "eu-1".into())]).unwrap();
        assert_eq!(fs::read(tls.cert("eu-1")).unwrap(), before);
    }
}
