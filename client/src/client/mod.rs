//! The `Client` handle, its session methods, and the state that all requests share.

mod attempt;
mod builder;
mod certificates;
mod layout_watch;
mod liveness;
mod node;
mod node_selection;
mod routes;
mod unary_failover;
mod urls;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;

use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::session::PINNED_IDEMPOTENCY_KEY_PREFIX;
use sojourn_proto::session::v1::{Consistency, ReadOptions, WriteOptions};
use tokio::sync::oneshot;
use tokio::time::Instant;

pub(crate) use self::attempt::may_rotation_fail_over;
pub use self::builder::ClientBuilder;
pub(crate) use self::node_selection::ExportReplicas;
use crate::cache::{CacheKey, InvalidateSessionOnDrop, ReadCache};
use crate::calls::{
    BatchGetCall, CreateCall, GetCall, PrincipalReceiptCall, ReceiptCall, RevokeCall, RotateCall, TouchCall,
    UpdateCall,
};
use crate::clock::ClusterClock;
use crate::config::ClientConfig;
use crate::error::Error;
use crate::model::{CausalToken, Changes, SessionId};
use crate::retry::Backoff;
use crate::routing::RouteTarget;
use crate::runtime::{self, Environment};
use crate::transport::{Channel, Dialer};
use routes::RoutingSnapshot;

/// A client for a Sojourn cluster. See the [crate documentation](crate) for an example.
///
/// Clones are cheap and share the same connections. Dropping the last clone closes them.
#[derive(Clone)]
pub struct Client {
    pub(crate) inner: Arc<ClientInner>,
}

/// The state shared by all clones of a `Client`.
pub(crate) struct ClientInner {
    pub(crate) config: ClientConfig,
    read_cache: Option<ReadCache>,
    cluster_clock: ClusterClock,
    connector_and_rng: Environment,
    dialer: Dialer,
    pub(crate) preferred_region: String,
    routes: RwLock<Arc<RoutingSnapshot>>,
    /// Spreads requests over equally preferred nodes. It starts at a random value, so that clients start at
    /// different nodes.
    round_robin_counter: AtomicUsize,
    started_at: Instant,
    /// Stops the layout watch task when the last clone of the client is dropped.
    _shutdown_tx: oneshot::Sender<()>,
}

/// The deadline of one request, and the flags that control how it is retried. The flags determine each
/// attempt's timeout, and whether the request may be hedged (sent to a second node concurrently).
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestSettings {
    pub(crate) deadline: Instant,
    /// True if the node may have to wait for other replicas before it responds. One attempt may then use all
    /// the time until the deadline, instead of only `attempt_timeout_ms`.
    pub(crate) waits_for_replicas: bool,
    /// True if the request does not require replicas in other regions. Only such requests may be hedged (sent
    /// to a second node when the first is unresponsive).
    pub(crate) needs_only_local_region: bool,
}

impl RequestSettings {
    /// Returns these settings, adjusted for a request that waits until regions have applied a revocation.
    /// Such a request has no per-attempt timeout, and is never sent to two nodes concurrently. Changes
    /// nothing if `waits_for_regions` is false.
    pub(crate) fn with_wait_for_revocation_in_regions(self, waits_for_regions: bool) -> Self {
        Self {
            waits_for_replicas: self.waits_for_replicas || waits_for_regions,
            needs_only_local_region: self.needs_only_local_region && !waits_for_regions,
            ..self
        }
    }
}

impl Client {
    /// Connects to the cluster. The client fetches the partition layout from the first endpoint that
    /// responds, and then keeps it up to date in the background.
    ///
    /// # Errors
    /// Fails if the configuration is invalid, or if no endpoint responds within `request_timeout_ms`.
    pub async fn connect(config: ClientConfig) -> Result<Self, Error> {
        Self::connect_with(config, Environment::real()).await
    }

    /// Like [`Client::connect`], but with a custom connector or a fixed random seed.
    ///
    /// # Errors
    /// Fails like [`Client::connect`].
    pub async fn connect_with(config: ClientConfig, connector_and_rng: Environment) -> Result<Self, Error> {
        ClientBuilder::with_certificate(config).environment(connector_and_rng).connect().await
    }

    async fn start(
        config: ClientConfig,
        connector_and_rng: Environment,
        dialer: Dialer,
    ) -> Result<Self, Error> {
        let bootstrap = layout_watch::fetch_initial_layout(&config, &connector_and_rng, &dialer).await?;
        let routes = RoutingSnapshot::new(
            &bootstrap.layout,
            &bootstrap.preferred_region,
            &RoutingSnapshot::default(),
            &dialer,
            &config,
        );
        let (shutdown_tx, shutdown_rx) = oneshot::channel();
        let inner = Arc::new(ClientInner {
            round_robin_counter: AtomicUsize::new(usize::from(connector_and_rng.random_16_bytes()[0])),
            read_cache: config.read_cache.clone().map(ReadCache::new),
            cluster_clock: ClusterClock::new(),
            config,
            connector_and_rng,
            dialer,
            preferred_region: bootstrap.preferred_region,
            routes: RwLock::new(Arc::new(routes)),
            started_at: runtime::now(),
            _shutdown_tx: shutdown_tx,
        });
        if !inner.dialer.uses_api_key() {
            // The task holds only a weak reference, so that it does not keep the client alive.
            runtime::spawn(layout_watch::watch_layout_until_shutdown(Arc::downgrade(&inner), shutdown_rx));
        }
        Ok(Self { inner })
    }

    /// Returns the region whose nodes this client prefers. With an API key, it is the region of the first node that
    /// responded, or empty if that node runs an older release.
    #[must_use]
    pub fn region(&self) -> &str {
        &self.inner.preferred_region
    }

    /// Creates a session. The node generates the ID and returns it only in this response.
    ///
    /// If a response is lost, the client retries. That can leave an orphaned session, which expires unused.
    pub fn create(&self, namespace: &str) -> CreateCall<'_> {
        CreateCall::new(self, namespace)
    }

    /// Reads a live session.
    ///
    /// A plain `get` does **not** extend the idle timeout, so a session that is only read expires even while
    /// its user is active. Use [`GetCall::touch`] or [`Client::touch`] to keep it alive.
    ///
    /// Fails with [`Error::NotFound`] if the session is unknown or expired, and with [`Error::Revoked`] if it
    /// was revoked.
    pub fn get(&self, namespace: &str, id: &SessionId) -> GetCall<'_> {
        GetCall::new(self, namespace, id)
    }

    /// Applies changes to a live session atomically. It never creates a session or resurrects one that has
    /// ended. It extends the idle timeout only with [`UpdateCall::touch`] or [`UpdateCall::idle_timeout_ms`].
    ///
    /// If the outcome of an attempt is unknown, the client retries only at the same node and with the same
    /// idempotency key, so the update is never applied twice. If that node does not respond, the request
    /// fails.
    pub fn update(&self, namespace: &str, id: &SessionId, changes: Changes) -> UpdateCall<'_> {
        UpdateCall::new(self, namespace, id, changes)
    }

    /// Marks a live session as in use, which restarts its idle timeout. The session's maximum lifetime
    /// (absolute deadline) is never extended.
    pub fn touch(&self, namespace: &str, id: &SessionId) -> TouchCall<'_> {
        TouchCall::new(self, namespace, id)
    }

    /// Gives a live session a new ID. [`RotateCall::changes`] adds changes to the same atomic write. If they
    /// include a login or step-up authentication, the old ID becomes invalid immediately. Otherwise it
    /// remains valid for a grace period, so that requests in flight still succeed.
    ///
    /// If several rotations are concurrent, the same one wins in every region. A retry after an unknown
    /// outcome returns the same new ID. The client retries at another node only if the rotation changes no
    /// attributes, counters or sets.
    ///
    /// ```no_run
    /// # use sojourn_client::{Auth, Changes, Client, SessionId};
    /// # async fn log_in(client: Client, id: SessionId) -> Result<SessionId, sojourn_client::Error> {
    /// let login = Changes::new().auth(Auth::new("ada").method("pwd"));
    /// let rotated = client.rotate("shop", &id).changes(login).await?;
    /// # Ok(rotated.id)
    /// # }
    /// ```
    pub fn rotate(&self, namespace: &str, id: &SessionId) -> RotateCall<'_> {
        RotateCall::new(self, namespace, id)
    }

    /// Ends a session permanently, in every region. Revoking a session twice is not an error.
    ///
    /// `reason` is recorded for auditing, for example `logout`. It can have at most 64 characters from
    /// `[a-z0-9_.-]`.
    pub fn revoke(&self, namespace: &str, id: &SessionId, reason: &str) -> RevokeCall<'_> {
        RevokeCall::new(self, namespace, id, reason)
    }

    /// Reports which regions have applied a session's revocation so far. Pass the `token` from the receipt
    /// that `revoke` returned. The token is valid in any region.
    ///
    /// If the revocation stays pending in every region, the only node that stored it was lost. Revoke the
    /// session again in that case.
    pub fn receipt(&self, namespace: &str, id: &SessionId, token: &CausalToken) -> ReceiptCall<'_> {
        ReceiptCall::new(self, namespace, id, token)
    }

    /// Reports which regions have applied a logout from [`Client::end_session`], [`Client::end_all_sessions`]
    /// or [`Client::end_namespace`]. `token` comes from that logout's receipt. Otherwise works like
    /// [`Client::receipt`].
    pub fn principal_receipt(&self, token: &CausalToken) -> PrincipalReceiptCall<'_> {
        PrincipalReceiptCall::new(self, token)
    }

    /// Reads up to 256 sessions and returns one result per ID, in request order. It does not extend their
    /// idle timeouts.
    pub fn batch_get(&self, namespace: &str, ids: &[SessionId]) -> BatchGetCall<'_> {
        BatchGetCall::new(self, namespace, ids)
    }

    pub(crate) fn settings_for_read(
        &self,
        timeout_ms: Option<u32>,
        options: Option<&ReadOptions>,
    ) -> RequestSettings {
        let level = options.map_or(Consistency::Unspecified, ReadOptions::consistency);
        let waits = options.is_some_and(|options| must_wait_for_replicas(level, &options.causal_token));
        RequestSettings {
            needs_only_local_region: is_single_region_consistency(level),
            ..self.request_settings(timeout_ms, waits)
        }
    }

    /// Returns the deadline and retry settings for a write. Also adds a random idempotency key to `options`
    /// if the caller set none, so that the node does not apply a retried write twice.
    pub(crate) fn prepare_write(
        &self,
        timeout_ms: Option<u32>,
        options: &mut WriteOptions,
    ) -> RequestSettings {
        if options.idempotency_key.is_empty() {
            options.idempotency_key = Bytes::copy_from_slice(&self.inner.connector_and_rng.random_16_bytes());
        }
        let level = options.consistency();
        let settings =
            self.request_settings(timeout_ms, must_wait_for_replicas(level, &options.causal_token));
        RequestSettings { needs_only_local_region: is_single_region_consistency(level), ..settings }
    }

    /// Adds a random idempotency key that only the receiving node will know, if the caller set none. Use it only
    /// for a write that is never retried at another node.
    pub(crate) fn add_pinned_idempotency_key(&self, options: &mut WriteOptions) {
        if options.idempotency_key.is_empty() {
            let random = self.inner.connector_and_rng.random_16_bytes();
            options.idempotency_key = [PINNED_IDEMPOTENCY_KEY_PREFIX, &random].concat().into();
        }
    }

    pub(crate) fn read_cache_if_enabled(&self) -> Option<&ReadCache> {
        self.inner.read_cache.as_ref()
    }

    #[cfg(feature = "tokens")]
    pub(crate) fn cluster_id(&self) -> &str {
        &self.inner.config.cluster_id
    }

    #[cfg(feature = "tokens")]
    pub(crate) fn uses_api_key(&self) -> bool {
        self.inner.dialer.uses_api_key()
    }

    /// Generates a random idempotency key, so that a node can recognize a retried request.
    #[cfg(feature = "tokens")]
    pub(crate) fn new_idempotency_key(&self) -> Bytes {
        Bytes::copy_from_slice(&self.inner.connector_and_rng.random_16_bytes())
    }

    /// Returns the client's estimate of the cluster's clock. Compare session timestamps with this clock,
    /// because the local wall clock may be wrong.
    pub(crate) fn cluster_clock(&self) -> &ClusterClock {
        &self.inner.cluster_clock
    }

    /// Invalidates a session in the read cache, if the cache is enabled. Hold the returned guard until the
    /// write completes.
    pub(crate) fn invalidate_cache_during_write(
        &self,
        namespace: &str,
        id: &str,
    ) -> Option<InvalidateSessionOnDrop<'_>> {
        self.read_cache_if_enabled()
            .map(|cache| cache.invalidate_before_and_after_write(CacheKey::new(namespace, id)))
    }

    pub(crate) fn request_settings(
        &self,
        timeout_ms: Option<u32>,
        waits_for_replicas: bool,
    ) -> RequestSettings {
        let timeout_ms = timeout_ms.unwrap_or(self.inner.config.request_timeout_ms).max(1);
        let deadline = runtime::now() + Duration::from_millis(timeout_ms.into());
        RequestSettings { deadline, waits_for_replicas, needs_only_local_region: false }
    }
}

fn is_single_region_consistency(level: Consistency) -> bool {
    !matches!(level, Consistency::EachQuorum | Consistency::All)
}

fn must_wait_for_replicas(level: Consistency, token: &Bytes) -> bool {
    !token.is_empty() || !matches!(level, Consistency::Unspecified | Consistency::LocalOne)
}

impl ClientInner {
    fn routes(&self) -> Arc<RoutingSnapshot> {
        self.routes.read().clone()
    }

    /// Returns a cluster service client for the node at `address`, even if that node is not in the client's
    /// routing table.
    pub(crate) fn cluster_client_for_address(&self, address: &str) -> ClusterServiceClient<Channel> {
        self.cluster_client_from_channel(self.channel_for_address(address))
    }

    pub(crate) fn channel_for_address(&self, address: &str) -> Channel {
        let routes = self.routes();
        let known = routes.node_pools.iter().find(|node| node.identity.address == address);
        match known.and_then(|node| node.unary_channel()) {
            Some(channel) => channel,
            None => self.dialer.create_channel(address, None),
        }
    }

    pub(crate) fn cluster_client_from_channel(&self, channel: Channel) -> ClusterServiceClient<Channel> {
        ClusterServiceClient::new(channel).max_decoding_message_size(self.config.message_bytes_max)
    }

    /// Returns a cluster service client for each node, starting with the nodes in the client's region.
    pub(crate) fn cluster_service_clients(&self) -> Vec<ClusterServiceClient<Channel>> {
        let nodes = self.nodes_for_unary_request(RouteTarget::AnyNode);
        nodes
            .iter()
            .filter_map(|node| Some(self.cluster_client_from_channel(node.unary_channel()?)))
            .collect()
    }

    fn set_routes(&self, routes: RoutingSnapshot) {
        *self.routes.write() = Arc::new(routes);
    }

    fn next_round_robin_offset(&self) -> usize {
        // URLs are listed in order of preference.
        if self.dialer.uses_api_key() {
            return 0;
        }
        self.round_robin_counter.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the configured retry backoff, capped at `max_ms` milliseconds.
    pub(crate) fn backoff(&self, max_ms: u32) -> Backoff<'_> {
        Backoff::new(&self.config, max_ms, &self.connector_and_rng)
    }

    fn uptime(&self) -> Duration {
        runtime::now().saturating_duration_since(self.started_at)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("region", &self.inner.preferred_region).finish_non_exhaustive()
    }
}
