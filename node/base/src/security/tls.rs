//! TLS 1.3 with certificates on both sides, for clients and nodes alike.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::sign::SingleCertAndKey;
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use serde::{Deserialize, Serialize};
use sojourn_files::pem::{self, PemError};
use sojourn_files::text;
use tokio::sync::watch;

use super::identity::{IdentityError, PeerIdentity};
use super::own_certificate;
use super::trust::{ClientVerifier, Trust, is_signed_by_any};
use crate::env::Clock;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// A node warns of its certificate's expiry this many days ahead.
pub const WARNING_DAYS: u64 = 30;

/// Where a node's TLS material is.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// The node's certificate chain, PEM. Its one URI name is the node's identity.
    pub cert_file: PathBuf,
    /// The certificate's private key, PEM.
    pub key_file: PathBuf,
    /// The authority that signs nodes and clients of this cluster, PEM.
    pub ca_file: PathBuf,
    /// Certificates that the authority has revoked, PEM; more than one list may be in it.
    #[serde(default)]
    pub crl_file: Option<PathBuf>,
}

/// A node's TLS, ready for use. Clones share it, also when it is renewed.
#[derive(Clone)]
pub struct NodeTls {
    current: Arc<watch::Sender<Loaded>>,
    /// The cluster that every peer's certificate must name.
    pub cluster_id: Arc<str>,
}

/// One set of files.
#[derive(Clone)]
struct Loaded {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
    /// For clients without certificates.
    open: Arc<ServerConfig>,
    parts: Arc<Parts>,
}

/// Why TLS cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is missing or is not what it should be.
    #[error("cannot read {what} from {path}: {detail}")]
    File {
        /// Certificate, key or authority.
        what: &'static str,
        /// The file.
        path: String,
        /// What was wrong.
        detail: String,
    },
    /// The key and the certificate do not belong together.
    #[error("cannot use the certificate {cert_path} with the key {key_path}: {reason}")]
    Pair {
        /// The certificate file.
        cert_path: String,
        /// The key file.
        key_path: String,
        /// The cause.
        reason: PemError,
    },
    /// The pieces do not fit together.
    #[error("cannot use the TLS files: {0}")]
    Unusable(String),
    /// The node's own certificate names nobody.
    #[error("invalid node certificate {path}: {reason}")]
    Identity {
        /// The file.
        path: String,
        /// Why.
        reason: IdentityError,
    },
    /// The node's own certificate names somebody else.
    #[error(
        "the node certificate {path} was issued for {actual}, but the configuration specifies {expected}"
    )]
    OtherNode {
        /// The file.
        path: String,
        /// Who the certificate names.
        actual: PeerIdentity,
        /// Who the node is.
        expected: PeerIdentity,
    },
}

impl NodeTls {
    /// Loads the files and checks that the certificate is the node's own.
    ///
    /// # Errors
    /// If a file cannot be used or the certificate names another node, region or cluster.
    pub fn load(
        files: &TlsFiles,
        cluster_id: &str,
        own: &PeerIdentity,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, TlsError> {
        let chain = read_pem("the certificate", &files.cert_file, pem::certificates)?;
        let key = read_pem("the private key", &files.key_file, pem::private_key)?;
        let certified = pem::certified_key(&chain, &key).map_err(|reason| TlsError::Pair {
            cert_path: files.cert_file.display().to_string(),
            key_path: files.key_file.display().to_string(),
            reason,
        })?;
        check_own_identity(&files.cert_file, &chain, cluster_id, own)?;
        let trust = Arc::new(load_trust(files, &chain)?);
        let parts = Arc::new(Parts { trust, chain, own: Arc::new(certified.into()), clock });
        let loaded = Loaded {
            server: Arc::new(parts.server()?),
            client: Arc::new(parts.client()?),
            open: Arc::new(parts.open_server()?),
            parts,
        };
        let current = Arc::new(watch::Sender::new(loaded));
        Ok(Self { current, cluster_id: Arc::from(cluster_id) })
    }

    /// For accepting a connection.
    #[must_use]
    pub fn server(&self) -> Arc<ServerConfig> {
        self.current.borrow().server.clone()
    }

    /// For accepting a connection of a client that has no certificate, and logs in some other way.
    #[must_use]
    pub fn server_for_anyone(&self) -> Arc<ServerConfig> {
        self.current.borrow().open.clone()
    }

    /// For connecting to another node.
    #[must_use]
    pub fn client(&self) -> Arc<ClientConfig> {
        self.current.borrow().client.clone()
    }

    /// New connections use what `renewed` has loaded. Open ones stay, unless their peers are no longer trusted.
    pub fn renew(&self, renewed: &Self) {
        let loaded = renewed.current.borrow().clone();
        self.current.send_replace(loaded);
    }

    /// Follows the trust in the peer of a connection that has just been established. Returns `None` if the peer is not
    /// trusted. Otherwise the future completes once a CRL revokes its certificate, or its CA is removed.
    #[must_use]
    pub fn follow_trust(&self, chain: Vec<CertificateDer<'static>>) -> Option<BoxFuture<'static, ()>> {
        let current = self.current.clone();
        let mut reloads = current.subscribe();
        // The time stays that of the handshake: a certificate's expiry does not end a connection.
        let time = reloads.borrow().parts.now();
        let is_trusted = move |reloads: &mut watch::Receiver<Loaded>| {
            let trust = reloads.borrow_and_update().parts.trust.clone();
            trust.allows(&chain, time)
        };
        is_trusted(&mut reloads).then(|| -> BoxFuture<'static, ()> {
            Box::pin(async move {
                let _keeps_channel_open = current;
                while reloads.changed().await.is_ok() && is_trusted(&mut reloads) {}
            })
        })
    }

    /// When the node's certificate expires, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn expires_at_ms(&self) -> u64 {
        self.current.borrow().parts.chain.first().map_or(0, |leaf| own_certificate::expires_at_ms(leaf))
    }

    /// In how many whole days that is.
    #[must_use]
    pub fn days_left(&self) -> u64 {
        let now_ms = self.current.borrow().parts.clock.wall_ms();
        self.expires_at_ms().saturating_sub(now_ms) / DAY_MS
    }

    /// What others will refuse in the node's certificate, each with its remedy. `host` is where they reach it.
    #[must_use]
    pub fn problems(&self, host: &str) -> Vec<String> {
        let parts = self.current.borrow().parts.clone();
        own_certificate::problems(&parts, host, parts.now())
    }
}

pub(super) struct Parts {
    pub(super) trust: Arc<Trust>,
    pub(super) chain: Vec<CertificateDer<'static>>,
    own: Arc<SingleCertAndKey>,
    clock: Arc<dyn Clock>,
}

impl Parts {
    fn server(&self) -> Result<ServerConfig, TlsError> {
        let standard = WebPkiClientVerifier::builder_with_provider(self.trust.roots.clone(), provider());
        let verifier =
            ClientVerifier { standard: standard.build().map_err(unusable)?, trust: self.trust.clone() };
        let mut config = ServerConfig::builder_with_details(provider(), self.time())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(unusable)?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(self.own.clone());
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }

    /// Many such clients do not speak TLS 1.3 yet.
    fn open_server(&self) -> Result<ServerConfig, TlsError> {
        let builder = ServerConfig::builder_with_details(provider(), self.time());
        let builder = builder.with_safe_default_protocol_versions().map_err(unusable)?;
        Ok(builder.with_no_client_auth().with_cert_resolver(self.own.clone()))
    }

    /// The dialer checks the CRLs with [`NodeTls::follow_trust`] before it sends anything.
    fn client(&self) -> Result<ClientConfig, TlsError> {
        let mut config = ClientConfig::builder_with_details(provider(), self.time())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(unusable)?
            .with_root_certificates(self.trust.roots.clone())
            .with_client_cert_resolver(self.own.clone());
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(config)
    }

    fn now(&self) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_millis(self.clock.wall_ms()))
    }

    fn time(&self) -> Arc<dyn TimeProvider> {
        Arc::new(SeamTime(self.clock.clone()))
    }
}

/// Certificates are judged by the node's clock, which the simulation controls.
struct SeamTime(Arc<dyn Clock>);

impl std::fmt::Debug for SeamTime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SeamTime")
    }
}

impl TimeProvider for SeamTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_millis(self.0.wall_ms())))
    }
}

pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn check_own_identity(
    path: &Path,
    chain: &[CertificateDer<'_>],
    cluster_id: &str,
    own: &PeerIdentity,
) -> Result<(), TlsError> {
    let path = path.display().to_string();
    let leaf = chain.first().map_or(&[][..], |leaf| leaf.as_ref());
    let actual = PeerIdentity::from_certificate(leaf, cluster_id)
        .map_err(|reason| TlsError::Identity { path: path.clone(), reason })?;
    if actual == *own { Ok(()) } else { Err(TlsError::OtherNode { path, actual, expected: own.clone() }) }
}

fn load_trust(files: &TlsFiles, own_chain: &[CertificateDer<'static>]) -> Result<Trust, TlsError> {
    const AUTHORITY: &str = "the CA certificate";
    const LISTS: &str = "the certificate revocation list";

    let mut authorities = read_pem(AUTHORITY, &files.ca_file, pem::certificates)?;
    let mut roots = RootCertStore::empty();
    for authority in &authorities {
        roots.add(authority.clone()).map_err(|error| file_error(AUTHORITY, &files.ca_file, &error))?;
    }
    let Some(crl_file) = &files.crl_file else { return Trust::new(roots, &[]).map_err(unusable) };
    let lists = read_pem(LISTS, crl_file, pem::revocation_lists)?;
    authorities.extend_from_slice(own_chain);
    // This is no error: the list may be that of an intermediate CA that only peers present, or of a retired CA.
    for (number, _) in (1..).zip(&lists).filter(|(_, list)| !is_signed_by_any(list, &authorities)) {
        crate::warn!(
            file = %crl_file.display(), number,
            "this CRL was not signed by a CA in tls.ca_file or tls.cert_file, so it does not revoke any of \
             their certificates"
        );
    }
    Trust::new(roots, &lists).map_err(|error| file_error(LISTS, crl_file, &error))
}

fn read_pem<T>(
    what: &'static str,
    path: &Path,
    parse: fn(&str) -> Result<T, PemError>,
) -> Result<T, TlsError> {
    let text = text::read_pem(path).map_err(|error| file_error(what, path, &error))?;
    parse(&text).map_err(|error| file_error(what, path, &error))
}

fn file_error(what: &'static str, path: &Path, detail: &dyn std::fmt::Display) -> TlsError {
    TlsError::File { what, path: text::display_path(path), detail: detail.to_string() }
}

fn unusable(error: impl std::fmt::Display) -> TlsError {
    TlsError::Unusable(error.to_string())
}
