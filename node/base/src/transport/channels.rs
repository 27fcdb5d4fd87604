//! gRPC channels to other nodes. They connect lazily over TLS, and verify the peer's identity.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::select;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use sojourn_net::{connect_with_retry_after_stall, split_address};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint, Uri};

use super::closable::ClosableStream;
use super::dns_cache::DnsCache;
use super::limits::TransportLimits;
use crate::env::{Connection, Environment};
use crate::security::certificate::CertificateInfo;
use crate::security::{IdentityError, NodeTls, PeerIdentity};

/// The identity that the certificate of a dialed peer must have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ExpectedPeerIdentity {
    /// A specific node, identified by its name and region.
    Node {
        /// The expected node name.
        name: String,
        /// The region that the peer's certificate must name.
        region: String,
    },
    /// Any node of this cluster. A joining node uses this for its seed addresses, because it does not know
    /// which nodes they belong to.
    AnyNode,
}

/// Opens and caches gRPC channels to other nodes.
pub trait PeerChannels: Send + Sync + 'static {
    /// Returns a channel to `address` (`host:port`). The channel connects on first use, and reconnects after
    /// a failure. Callers with the same address and expected peer share one channel.
    fn channel(&self, address: &str, expect: ExpectedPeerIdentity) -> Channel;

    /// Unstable. Like [`Self::channel`], and also returns a token that [`Self::forget`] cancels.
    #[doc(hidden)]
    fn channel_until_forgotten(
        &self,
        address: &str,
        expect: ExpectedPeerIdentity,
    ) -> (Channel, CancellationToken) {
        (self.channel(address, expect), CancellationToken::new())
    }

    /// Removes an unresponsive channel from the cache, so that the next caller gets a new connection.
    /// Existing users keep the old connection until it breaks.
    fn forget(&self, address: &str, expect: &ExpectedPeerIdentity);

    /// Returns the DNS cache, which maps each `host:port` to the last IP address and port at which that peer
    /// was reached. The node saves the cache across restarts.
    fn resolved(&self) -> BTreeMap<String, String> {
        BTreeMap::new()
    }

    /// Restores the DNS cache that [`Self::resolved`] returned before a restart. The cached addresses are
    /// used only while DNS resolution fails.
    fn recall(&self, _resolved: &BTreeMap<String, String>) {}
}

/// Addresses to dial instead of the addresses that nodes advertise. Maps a region, and then a node name, to a
/// `host:port`.
pub type PeerAddressOverrides = BTreeMap<String, BTreeMap<String, String>>;

/// The `PeerChannels` implementation that connects with mutual TLS over the `Network` trait.
pub struct TlsChannels {
    dialer: Arc<PeerDialer>,
    address_overrides: PeerAddressOverrides,
    cached_channels: Mutex<BTreeMap<(String, ExpectedPeerIdentity), (Channel, CancellationToken)>>,
}

struct PeerDialer {
    env: Environment,
    tls: NodeTls,
    limits: TransportLimits,
    dns_cache: DnsCache,
    /// The last connection error for each address. An error is logged again only when it changes.
    last_error_by_address: Mutex<BTreeMap<String, String>>,
}

impl TlsChannels {
    /// Creates an empty channel cache whose connections present this node's certificate.
    #[must_use]
    pub fn new(
        env: Environment,
        tls: NodeTls,
        limits: TransportLimits,
        address_overrides: PeerAddressOverrides,
    ) -> Self {
        let dialer = Arc::new(PeerDialer {
            env,
            tls,
            limits,
            dns_cache: DnsCache::default(),
            last_error_by_address: Mutex::default(),
        });
        Self { dialer, address_overrides, cached_channels: Mutex::default() }
    }

    /// Returns the address to dial for the expected node: the configured override if there is one, and
    /// otherwise `address`.
    fn address_to_dial<'a>(&'a self, address: &'a str, expect: &ExpectedPeerIdentity) -> &'a str {
        match expect {
            ExpectedPeerIdentity::Node { name, region } => self
                .address_overrides
                .get(region)
                .and_then(|nodes| nodes.get(name))
                .map_or(address, String::as_str),
            ExpectedPeerIdentity::AnyNode => address,
        }
    }
}

impl PeerChannels for TlsChannels {
    fn channel(&self, address: &str, expect: ExpectedPeerIdentity) -> Channel {
        self.channel_until_forgotten(address, expect).0
    }

    fn channel_until_forgotten(
        &self,
        address: &str,
        expect: ExpectedPeerIdentity,
    ) -> (Channel, CancellationToken) {
        let address = self.address_to_dial(address, &expect).to_owned();
        let mut cached = self.cached_channels.lock();
        let entry = cached.entry((address, expect)).or_insert_with_key(|(address, expect)| {
            let channel = self.dialer.clone().build_lazy_channel(address.clone(), expect.clone());
            (channel, CancellationToken::new())
        });
        entry.clone()
    }

    fn forget(&self, address: &str, expect: &ExpectedPeerIdentity) {
        let address = self.address_to_dial(address, expect).to_owned();
        let removed = self.cached_channels.lock().remove(&(address, expect.clone()));
        if let Some((_, forgotten)) = removed {
            forgotten.cancel();
        }
    }

    fn resolved(&self) -> BTreeMap<String, String> {
        self.dialer.dns_cache.snapshot()
    }

    fn recall(&self, resolved: &BTreeMap<String, String>) {
        self.dialer.dns_cache.restore(resolved);
    }
}

impl PeerDialer {
    fn build_lazy_channel(self: Arc<Self>, address: String, expect: ExpectedPeerIdentity) -> Channel {
        let limits = &self.limits;
        let timeout = Duration::from_millis(limits.connect_timeout_ms);
        // The URI only sets the HTTP/2 `:authority` header. The connector below dials `address`.
        let endpoint = Endpoint::from_static("http://peer.sojourn.internal")
            .initial_stream_window_size(limits.stream_window_bytes)
            .initial_connection_window_size(limits.connection_window_bytes)
            .http2_max_header_list_size(limits.header_list_bytes_max)
            .http2_keep_alive_interval(Duration::from_millis(limits.keepalive_interval_ms))
            .keep_alive_timeout(Duration::from_millis(limits.keepalive_timeout_ms))
            .keep_alive_while_idle(true);
        endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let dialer = self.clone();
            let address = address.clone();
            let expect = expect.clone();
            async move {
                connect_with_retry_after_stall(timeout, || dialer.connect(&address, &expect))
                    .await
                    .map(TokioIo::new)
            }
        }))
    }

    async fn connect(
        &self,
        address: &str,
        expect: &ExpectedPeerIdentity,
    ) -> io::Result<ClosableStream<TlsStream<Box<dyn Connection>>>> {
        let host = tls_server_name(address)?;
        let (connection, resolved_address) = self.dns_cache.connect(&self.env, address).await?;
        let connector = TlsConnector::from(self.tls.client_config());
        let handshake_result = connector.connect(host, connection).await;
        let stream = handshake_result
            .inspect_err(|error| self.log_connect_error(address, &format!("TLS handshake: {error}")))?;
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let trust_lost = check_peer_identity(chain.first().map(AsRef::as_ref), &self.tls.cluster_id, expect)
            .and_then(|certificate| {
                let by_files = self.tls.verify_and_watch_for_revocation(chain.to_vec());
                by_files
                    .and_then(|by_files| Some(select(by_files, self.tls.registry().admit(&certificate)?)))
                    .map(|revoked| revoked.map(drop).boxed())
                    .ok_or_else(|| "its certificate has been revoked".to_owned())
            });
        match trust_lost {
            Ok(trust_lost) => {
                // Cache the address only now that the certificate has proved that the expected node is behind
                // it.
                self.dns_cache.cache_tls_verified_address(address, resolved_address);
                self.last_error_by_address.lock().remove(address);
                Ok(ClosableStream::new(stream, trust_lost, ()))
            }
            Err(reason) => {
                self.log_connect_error(address, &reason);
                Err(io::Error::new(io::ErrorKind::PermissionDenied, reason))
            }
        }
    }
}

impl PeerDialer {
    fn log_connect_error(&self, address: &str, reason: &str) {
        let previous_reason = self.last_error_by_address.lock().insert(address.to_owned(), reason.to_owned());
        if previous_reason.as_deref() != Some(reason) {
            crate::warn!(address, reason, "cannot connect to a node");
        }
    }
}

fn check_peer_identity(
    leaf: Option<&[u8]>,
    cluster_id: &str,
    expect: &ExpectedPeerIdentity,
) -> Result<CertificateInfo, String> {
    let certificate = leaf
        .ok_or(IdentityError::Missing)
        .and_then(|leaf| CertificateInfo::parse(leaf, cluster_id))
        .map_err(|error| error.to_string())?;
    let identity = &certificate.identity;
    match (identity, expect) {
        (PeerIdentity::Node { .. }, ExpectedPeerIdentity::AnyNode) => Ok(certificate),
        (
            PeerIdentity::Node { name, region },
            ExpectedPeerIdentity::Node { name: wanted, region: wanted_region },
        ) if name == wanted && region == wanted_region => Ok(certificate),
        (_, ExpectedPeerIdentity::AnyNode) => Err(format!("expected a node, but reached {identity}")),
        (_, ExpectedPeerIdentity::Node { name, region }) => {
            Err(format!("expected node {name} in region {region}, but reached {identity}"))
        }
    }
}

fn tls_server_name(address: &str) -> io::Result<ServerName<'static>> {
    let invalid =
        || io::Error::new(io::ErrorKind::InvalidInput, format!("{address:?} is not a host:port address"));
    let (host, _) = split_address(address).ok_or_else(invalid)?;
    ServerName::try_from(host.to_owned()).map_err(|_| invalid())
}
