//! Generates the certificates and key files of a simulated cluster. Each run generates the same ones.

use std::path::PathBuf;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, KeyUsagePurpose, SanType};
use sojourn_client::TlsConfig;
use sojourn_node::security::{PeerIdentity, TlsFiles};

use super::clients::unauthorized;

use crate::internal::plan::Plan;
use crate::interpose::with_seeded_randomness;

/// The ID of the simulated cluster.
pub(super) const CLUSTER_ID: &str = "sim";
/// The client name in the TLS certificate of the clients that send the simulated workload.
pub(super) const CLIENT_NAME: &str = "sim";
/// The random seed for generating keys and signatures. It is the same in every run, so that the lengths of
/// the certificates do not vary between runs.
const CERTIFICATE_SEED: u64 = 0x736f_6a6f_7572_6e00;

/// An error while creating the certificates.
#[derive(Debug, thiserror::Error)]
pub(super) enum CertificateError {
    /// A file could not be written.
    #[error("cannot write certificates: {0}")]
    Io(#[from] std::io::Error),
    /// A key or certificate could not be generated.
    #[error("cannot generate certificates: {0}")]
    GenerationFailed(#[from] rcgen::Error),
    /// The client library could not load the generated files.
    #[error("cannot read certificates: {0}")]
    LoadFailed(#[from] sojourn_client::Error),
}

/// A CA, and the temporary directory that stores its certificates and the cluster's key files.
pub(super) struct ClusterCa {
    directory: tempfile::TempDir,
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl ClusterCa {
    /// Generates a CA and the cluster key files in a temporary directory.
    pub(super) fn new() -> Result<Self, CertificateError> {
        // Use another thread, so that no seeded randomness is consumed. How often a random name is already
        // taken depends on other processes.
        let directory = std::thread::spawn(tempfile::tempdir).join();
        let directory = directory.unwrap_or_else(|_| Err(std::io::ErrorKind::Other.into()))?;
        let issuer = with_seeded_randomness(CERTIFICATE_SEED, || {
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
            CertifiedIssuer::self_signed(params, KeyPair::generate()?)
        })?;
        warm_up_certificate_parser(issuer.der().to_vec());
        std::fs::write(directory.path().join("ca.crt"), issuer.pem())?;
        std::fs::write(directory.path().join("cluster.key"), "5a".repeat(32))?;
        std::fs::write(directory.path().join("another.key"), "c3".repeat(32))?;
        super::key_files::write_initial_keys(&directory.path().join("cluster.key"))?;
        Ok(Self { directory, issuer })
    }

    /// Issues a node certificate, and returns the paths of its files.
    pub(super) fn issue_node_certificate(
        &self,
        name: &str,
        region: &str,
    ) -> Result<TlsFiles, CertificateError> {
        self.issue_certificate(name, &format!("sojourn://{CLUSTER_ID}/node/{region}/{name}"))?;
        Ok(TlsFiles {
            cert_file: self.file_path(name, "crt"),
            key_file: self.file_path(name, "key"),
            ca_file: self.file_path("ca", "crt"),
            crl_file: None,
        })
    }

    /// Issues a client certificate for `name`, and returns the client's TLS configuration.
    pub(super) fn issue_client_certificate(&self, name: &str) -> Result<TlsConfig, CertificateError> {
        self.issue_certificate(name, &format!("sojourn://{CLUSTER_ID}/client/{name}"))?;
        let ca = self.file_path("ca", "crt");
        let cert = self.file_path(name, "crt");
        let key = self.file_path(name, "key");
        TlsConfig::from_files(&ca, &cert, &key).map_err(|error| sojourn_client::Error::from(error).into())
    }

    /// Returns the path of the cluster key file.
    pub(super) fn cluster_key_file(&self) -> PathBuf {
        self.file_path("cluster", "key")
    }

    /// Returns the path of a key file that belongs to a different cluster.
    pub(super) fn foreign_cluster_key_file(&self) -> PathBuf {
        self.file_path("another", "key")
    }

    /// Writes the access control file that grants each simulated client its roles and namespaces, and returns
    /// the file's path.
    pub(super) fn write_grants_file(&self, plan: &Plan) -> Result<PathBuf, CertificateError> {
        let grant = |client, namespace| {
            format!(
                "[[grant]]\nclient = {client:?}\nnamespaces = [{namespace:?}]\n\
                 roles = ['app', 'watch', 'export', 'admin', 'operate']\n"
            )
        };
        let file = self.file_path("grants", "toml");
        // The last grant applies to Redis clients that authenticate without a user name.
        let grants = [
            grant(CLIENT_NAME, "*"),
            grant(
                unauthorized::UNAUTHORIZED_CLIENT_NAME,
                if unauthorized::is_denied_by_cluster(plan) { "*" } else { unauthorized::OTHER_NAMESPACE },
            ),
            grant("default", "redis*"),
        ];
        std::fs::write(&file, grants.concat())?;
        Ok(file)
    }

    /// Writes the password file for Redis clients, and returns its path.
    pub(super) fn write_redis_password_file(&self) -> Result<PathBuf, CertificateError> {
        let file = self.file_path("redis", "password");
        std::fs::write(&file, REDIS_PASSWORD)?;
        Ok(file)
    }

    fn issue_certificate(&self, name: &str, uri: &str) -> Result<(), CertificateError> {
        let seed =
            name.bytes().fold(CERTIFICATE_SEED, |seed, byte| seed.wrapping_mul(31).wrapping_add(byte.into()));
        let (certificate, key) = with_seeded_randomness(seed, || {
            let key = KeyPair::generate()?;
            let mut params = CertificateParams::new(vec![name.to_owned()])?;
            params.subject_alt_names.push(SanType::URI(uri.try_into()?));
            Ok::<_, rcgen::Error>((params.signed_by(&key, &self.issuer)?, key))
        })?;
        std::fs::write(self.file_path(name, "crt"), certificate.pem())?;
        std::fs::write(self.file_path(name, "key"), key.serialize_pem())?;
        Ok(())
    }

    fn file_path(&self, name: &str, extension: &str) -> PathBuf {
        self.directory.path().join(format!("{name}.{extension}"))
    }
}

/// Parses `certificate` on a separate thread, so that the parser's one-time initialization does not make runs
/// nondeterministic.
///
/// The parser builds hash maps on first use, and each new hash map changes the seeds of later hash maps on
/// the same thread. If that happened on the simulation's thread, the first run in a process would differ from
/// later runs.
fn warm_up_certificate_parser(certificate: Vec<u8>) {
    let parse = move || drop(PeerIdentity::from_certificate(&certificate, CLUSTER_ID));
    // Only the side effect matters, so the result is ignored.
    let _ = std::thread::spawn(parse).join();
}

/// The password that Redis clients authenticate with.
pub(super) const REDIS_PASSWORD: &str = "correct-horse-battery";
