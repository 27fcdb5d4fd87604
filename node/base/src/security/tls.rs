//! A node's TLS configuration: mutual TLS (mTLS) 1.3 for gRPC clients and nodes, and server-only TLS for
//! clients that log in with a password.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::future::BoxFuture;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use serde::{Deserialize, Serialize};
use sojourn_files::internal::trust::TrustStore;
use sojourn_files::pem::{self, PemError};
use sojourn_files::text;
use tokio::sync::watch;

use super::certificate::CertificateInfo;
pub use super::expiry::CERTIFICATE_EXPIRY_WARNING_DAYS;
use super::identity::PeerIdentity;
use super::own_certificate;
use super::revocations::CertificateRegistry;
pub use super::tls_error::TlsError;

#[doc(hidden)]
pub use crate::compat::security_tls::*;

use super::tls_error::{file_error, unusable_files_error};
use super::tls_material::TlsMaterial;
use super::trust::{TrustSummary, is_crl_signed_by_any_ca};
use crate::env::Clock;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// The paths of a node's TLS files.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// The PEM file with the node's certificate chain. The certificate's URI subject alternative name (SAN)
    /// is the node's identity.
    pub cert_file: PathBuf,
    /// The PEM file with the certificate's private key.
    pub key_file: PathBuf,
    /// The PEM file with the CA certificates that sign this cluster's node and client certificates.
    pub ca_file: PathBuf,
    /// An optional PEM file with one or more certificate revocation lists (CRLs).
    #[serde(default)]
    pub crl_file: Option<PathBuf>,
}

/// A node's loaded TLS configuration. All clones share it, so a reload affects every clone.
#[derive(Clone)]
pub struct NodeTls {
    configs: Arc<watch::Sender<TlsConfigs>>,
    registry: Arc<CertificateRegistry>,
    /// The cluster ID that every peer's certificate must contain.
    pub cluster_id: Arc<str>,
}

/// The rustls configurations that were built from the TLS files. A reload of the files replaces all of them
/// together.
#[derive(Clone)]
struct TlsConfigs {
    server_config: Arc<ServerConfig>,
    client_config: Arc<ClientConfig>,
    /// The server configuration that does not request a client certificate.
    server_config_without_client_auth: Arc<ServerConfig>,
    tls_material: Arc<TlsMaterial>,
    own_certificate: CertificateInfo,
    validity_ms: RangeInclusive<u64>,
    trust_summary: Arc<TrustSummary>,
}

impl NodeTls {
    /// Loads the TLS files, and checks that the certificate was issued for `own_identity`.
    ///
    /// # Errors
    /// Fails if a file is unusable, or if the certificate names a different node, region or cluster.
    pub fn load(
        files: &TlsFiles,
        cluster_id: &str,
        own_identity: &PeerIdentity,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, TlsError> {
        let certified = read_certified_key(&files.cert_file, &files.key_file)?;
        let certificate_chain = certified.cert.clone();
        let own_certificate =
            check_local_certificate_identity(&files.cert_file, &certificate_chain, cluster_id, own_identity)?;
        let (trust_store, trust_summary) = load_trust_store(files, &certificate_chain)?;
        let validity_ms = certificate_chain.first().map_or(0..=0, |leaf| own_certificate::validity_ms(leaf));
        let tls_material = Arc::new(TlsMaterial {
            trust_store: Arc::new(trust_store),
            certificate_chain,
            certified_key: Arc::new(certified.into()),
            clock,
        });
        let loaded = TlsConfigs {
            server_config: Arc::new(tls_material.build_server_config()?),
            client_config: Arc::new(tls_material.build_client_config()?),
            server_config_without_client_auth: Arc::new(
                tls_material.build_server_config_without_client_auth()?,
            ),
            tls_material,
            own_certificate,
            validity_ms,
            trust_summary: Arc::new(trust_summary),
        };
        let configs = Arc::new(watch::Sender::new(loaded));
        Ok(Self { configs, registry: Arc::default(), cluster_id: Arc::from(cluster_id) })
    }

    /// Returns the server configuration, which requires a client certificate.
    #[must_use]
    pub fn server_config(&self) -> Arc<ServerConfig> {
        self.configs.borrow().server_config.clone()
    }

    /// Returns a server configuration that does not request a client certificate, for clients that log in
    /// with a password.
    #[must_use]
    pub fn server_config_without_client_auth(&self) -> Arc<ServerConfig> {
        self.configs.borrow().server_config_without_client_auth.clone()
    }

    /// Returns the client configuration for connecting to other nodes.
    #[must_use]
    pub fn client_config(&self) -> Arc<ClientConfig> {
        self.configs.borrow().client_config.clone()
    }

    /// Switches to the reloaded certificates in `renewed` for new connections. Existing connections stay
    /// open, unless their peer is no longer trusted.
    pub fn replace_certificates(&self, renewed: &Self) {
        let loaded = renewed.configs.borrow().clone();
        self.configs.send_replace(loaded);
    }

    /// Checks that a newly connected peer's certificate `chain` is trusted, and keeps checking it whenever
    /// the TLS files are reloaded.
    ///
    /// Returns `None` if the chain is not trusted now. Otherwise, returns a future that completes when a
    /// revocation list revokes the certificate or its CA is removed.
    #[must_use]
    pub fn verify_and_watch_for_revocation(
        &self,
        chain: Vec<CertificateDer<'static>>,
    ) -> Option<BoxFuture<'static, ()>> {
        let current = self.configs.clone();
        let mut reloads = current.subscribe();
        // Always verify at the time of the handshake, so that a certificate's expiry does not close an open
        // connection.
        let handshake_time = reloads.borrow().tls_material.now();
        let is_trusted = move |reloads: &mut watch::Receiver<TlsConfigs>| {
            let trust = reloads.borrow_and_update().tls_material.trust_store.clone();
            trust.is_chain_trusted(&chain, handshake_time)
        };
        is_trusted(&mut reloads).then(|| -> BoxFuture<'static, ()> {
            Box::pin(async move {
                // Keep the sender alive. Otherwise, dropping the last `NodeTls` would complete this future
                // like a revocation.
                let _keeps_channel_open = current;
                while reloads.changed().await.is_ok() && is_trusted(&mut reloads) {}
            })
        })
    }

    /// Unstable. Returns the cluster's revocations, which apply to all connections that use this configuration.
    #[doc(hidden)]
    #[must_use]
    pub fn registry(&self) -> &Arc<CertificateRegistry> {
        &self.registry
    }

    /// Unstable. Describes the certificate that the node presents on new connections.
    #[doc(hidden)]
    #[must_use]
    pub fn own_certificate(&self) -> CertificateInfo {
        self.configs.borrow().own_certificate.clone()
    }

    /// Returns the expiry time of the node's certificate, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn certificate_expires_at_ms(&self) -> u64 {
        *self.certificate_validity_ms().end()
    }

    /// Unstable. Returns the validity period of the node's certificate, in milliseconds since the Unix epoch.
    #[doc(hidden)]
    #[must_use]
    pub fn certificate_validity_ms(&self) -> RangeInclusive<u64> {
        self.configs.borrow().validity_ms.clone()
    }

    /// Unstable. Returns the CAs and revocations that are in effect.
    #[doc(hidden)]
    #[must_use]
    pub fn trust_summary(&self) -> Arc<TrustSummary> {
        self.configs.borrow().trust_summary.clone()
    }

    /// Unstable. Returns when the node's certificate expires, and when to warn of that.
    #[doc(hidden)]
    #[must_use]
    pub fn certificate_expiry(&self) -> super::expiry::CertificateExpiry {
        super::expiry::CertificateExpiry { port: None, validity_ms: self.certificate_validity_ms() }
    }

    /// Returns the number of whole days until the node's certificate expires.
    #[must_use]
    pub fn days_until_certificate_expiry(&self) -> u64 {
        let now_ms = self.configs.borrow().tls_material.clock.wall_ms();
        self.certificate_expires_at_ms().saturating_sub(now_ms) / DAY_MS
    }

    /// Returns the problems that would make peers reject the node's certificate, each with a suggested fix.
    /// `host` is the name or IP address at which peers reach this node.
    #[must_use]
    pub fn certificate_problems(&self, host: &str) -> Vec<String> {
        let parts = self.configs.borrow().tls_material.clone();
        own_certificate::find_certificate_problems(&parts, host, parts.now())
    }
}

/// Reads a certificate chain and its private key, and checks that they belong together.
pub(super) fn read_certified_key(cert_file: &Path, key_file: &Path) -> Result<CertifiedKey, TlsError> {
    let certificate_chain = read_pem_file("the certificate", cert_file, pem::parse_certificates)?;
    let key = read_pem_file("the private key", key_file, pem::parse_private_key)?;
    pem::build_certified_key(&certificate_chain, &key).map_err(|reason| TlsError::InvalidKeyPair {
        cert_path: cert_file.display().to_string(),
        key_path: key_file.display().to_string(),
        reason,
    })
}

fn check_local_certificate_identity(
    path: &Path,
    chain: &[CertificateDer<'_>],
    cluster_id: &str,
    own_identity: &PeerIdentity,
) -> Result<CertificateInfo, TlsError> {
    let path = path.display().to_string();
    let leaf = chain.first().map_or(&[][..], |leaf| leaf.as_ref());
    let certificate = CertificateInfo::parse(leaf, cluster_id)
        .map_err(|reason| TlsError::Identity { path: path.clone(), reason })?;
    if certificate.identity == *own_identity {
        Ok(certificate)
    } else {
        Err(TlsError::OtherNode { path, actual: certificate.identity, expected: own_identity.clone() })
    }
}

fn load_trust_store(
    files: &TlsFiles,
    own_chain: &[CertificateDer<'static>],
) -> Result<(TrustStore, TrustSummary), TlsError> {
    const CA_FILE_DESCRIPTION: &str = "the CA certificate";
    const CRL_FILE_DESCRIPTION: &str = "the certificate revocation list";

    let mut ca_certificates = read_pem_file(CA_FILE_DESCRIPTION, &files.ca_file, pem::parse_certificates)?;
    let mut roots = RootCertStore::empty();
    for ca_certificate in &ca_certificates {
        roots
            .add(ca_certificate.clone())
            .map_err(|error| file_error(CA_FILE_DESCRIPTION, &files.ca_file, &error))?;
    }
    let mut summary = TrustSummary::new(&roots);
    let Some(crl_file) = &files.crl_file else {
        return Ok((TrustStore::new(roots, &[]).map_err(unusable_files_error)?, summary));
    };
    let crls = read_pem_file(CRL_FILE_DESCRIPTION, crl_file, pem::parse_revocation_lists)?;
    for crl in &crls {
        summary.add_crl(crl, &ca_certificates);
    }
    // An intermediate CA in the node's own chain may also have signed a CRL.
    ca_certificates.extend_from_slice(own_chain);
    // This is only a warning, because the CRL may come from a retired CA, or from an intermediate CA that
    // only peers present.
    for (number, _) in (1..).zip(&crls).filter(|(_, list)| !is_crl_signed_by_any_ca(list, &ca_certificates)) {
        crate::warn!(
            file = %crl_file.display(), number,
            "this CRL was not signed by a CA in tls.ca_file or tls.cert_file, so it does not revoke any of \
             their certificates"
        );
    }
    let store =
        TrustStore::new(roots, &crls).map_err(|error| file_error(CRL_FILE_DESCRIPTION, crl_file, &error))?;
    Ok((store, summary))
}

fn read_pem_file<T>(
    what: &'static str,
    path: &Path,
    parse: fn(&str) -> Result<T, PemError>,
) -> Result<T, TlsError> {
    let text = text::read_pem(path).map_err(|error| file_error(what, path, &error))?;
    parse(&text).map_err(|error| file_error(what, path, &error))
}
