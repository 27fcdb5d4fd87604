//! Generates the certificates and key files of a simulated cluster. Each run generates the same ones.

use std::path::PathBuf;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, KeyUsagePurpose, SanType};
use sojourn_client::TlsConfig;
use sojourn_node::security::{PeerIdentity, TlsFiles};

use super::clients::stranger;
use super::config::REDIS_PASSWORD;
use crate::interpose::with_seed;

/// The ID of the simulated cluster.
pub(super) const CLUSTER_ID: &str = "sim";
/// The name in the certificate of the clients that send the plan's requests.
pub(super) const CLIENT: &str = "sim";
/// The seed for keys and signatures. It is the same in every run, because their lengths must not depend on
/// the plan.
const SEED: u64 = 0x736f_6a6f_7572_6e00;

/// An error while creating the certificates.
#[derive(Debug, thiserror::Error)]
pub(super) enum CertificateError {
    /// A file could not be written.
    #[error("cannot write certificates: {0}")]
    Io(#[from] std::io::Error),
    /// A key or certificate could not be generated.
    #[error("cannot generate certificates: {0}")]
    Generate(#[from] rcgen::Error),
    /// The client library could not load the generated files.
    #[error("cannot read certificates: {0}")]
    Read(#[from] sojourn_client::Error),
}

/// A CA, and the temporary directory that stores its certificates and the cluster's key files.
pub(super) struct Authority {
    folder: tempfile::TempDir,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl Authority {
    /// Generates a CA and the cluster key files in a temporary directory.
    pub(super) fn new() -> Result<Self, CertificateError> {
        // Use another thread, so that no seeded randomness is consumed. How often a random name is already
        // taken depends on other processes.
        let folder = std::thread::spawn(tempfile::tempdir).join();
        let folder = folder.unwrap_or_else(|_| Err(std::io::ErrorKind::Other.into()))?;
        let issuer = with_seed(SEED, || {
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
            CertifiedIssuer::self_signed(params, KeyPair::generate()?)
        })?;
        warm_up(issuer.der().to_vec());
        std::fs::write(folder.path().join("ca.crt"), issuer.pem())?;
        std::fs::write(folder.path().join("cluster.key"), "5a".repeat(32))?;
        std::fs::write(folder.path().join("another.key"), "c3".repeat(32))?;
        Ok(Self { folder, issuer })
    }

    /// Issues a node certificate, and returns the paths of its files.
    pub(super) fn node(&self, name: &str, region: &str) -> Result<TlsFiles, CertificateError> {
        self.issue(name, &format!("sojourn://{CLUSTER_ID}/node/{region}/{name}"))?;
        Ok(TlsFiles {
            cert_file: self.file(name, "crt"),
            key_file: self.file(name, "key"),
            ca_file: self.file("ca", "crt"),
            crl_file: None,
        })
    }

    /// Issues a client certificate for `name`, and returns the client's TLS configuration.
    pub(super) fn client(&self, name: &str) -> Result<TlsConfig, CertificateError> {
        self.issue(name, &format!("sojourn://{CLUSTER_ID}/client/{name}"))?;
        let (ca, cert, key) = (self.file("ca", "crt"), self.file(name, "crt"), self.file(name, "key"));
        TlsConfig::from_files(&ca, &cert, &key).map_err(|error| sojourn_client::Error::from(error).into())
    }

    /// Returns the path of the cluster key file.
    pub(super) fn cluster_key(&self) -> PathBuf {
        self.file("cluster", "key")
    }

    /// Returns the path of a key file that belongs to a different cluster.
    pub(super) fn another_key(&self) -> PathBuf {
        self.file("another", "key")
    }

    /// Writes the grants file for all clients, and returns its path.
    pub(super) fn grants(&self) -> Result<PathBuf, CertificateError> {
        let grant = |client, namespace| {
            format!(
                "[[grant]]\nclient = {client:?}\nnamespaces = [{namespace:?}]\n\
                 roles = ['app', 'watch', 'export', 'admin', 'operate']\n"
            )
        };
        let file = self.file("grants", "toml");
        // The last grant applies to Redis clients that authenticate without a user name.
        let grants = [grant(CLIENT, "*"), grant(stranger::NAME, "elsewhere"), grant("default", "redis*")];
        std::fs::write(&file, grants.concat())?;
        Ok(file)
    }

    /// Writes the password file for Redis clients, and returns its path.
    pub(super) fn redis_password(&self) -> Result<PathBuf, CertificateError> {
        let file = self.file("redis", "password");
        std::fs::write(&file, REDIS_PASSWORD)?;
        Ok(file)
    }

    fn issue(&self, name: &str, uri: &str) -> Result<(), CertificateError> {
        let seed = name.bytes().fold(SEED, |seed, byte| seed.wrapping_mul(31).wrapping_add(byte.into()));
        let (certificate, key) = with_seed(seed, || {
            let key = KeyPair::generate()?;
            let mut params = CertificateParams::new(vec![name.to_owned()])?;
            params.subject_alt_names.push(SanType::URI(uri.try_into()?));
            Ok::<_, rcgen::Error>((params.signed_by(&key, &self.issuer)?, key))
        })?;
        std::fs::write(self.file(name, "crt"), certificate.pem())?;
        std::fs::write(self.file(name, "key"), key.serialize_pem())?;
        Ok(())
    }

    fn file(&self, name: &str, ending: &str) -> PathBuf {
        self.folder.path().join(format!("{name}.{ending}"))
    }
}

/// Makes the certificate parser build its lookup tables on another thread.
///
/// The parser builds them once per process, and each new hash map changes the seeds of later hash maps on its
/// thread. Without this step, the first run in a process would differ from later runs.
fn warm_up(certificate: Vec<u8>) {
    let parse = move || drop(PeerIdentity::from_certificate(&certificate, CLUSTER_ID));
    // Only the side effect matters, so the result is ignored.
    let _ = std::thread::spawn(parse).join();
}
