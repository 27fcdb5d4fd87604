//! The `Client` handle, its session methods, and the state that all requests share.

mod attempt;
mod certificates;
mod feed;
mod follow;
mod node;
mod routes;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;
use sojourn_proto::cluster::v1::cluster_service_client::ClusterServiceClient;
use sojourn_proto::directory::v1::directory_service_client::DirectoryServiceClient;
use sojourn_proto::session::v1::{Consistency, ReadOptions, WriteOptions};
#[cfg(feature = "tokens")]
use sojourn_proto::token::v1::token_service_client::TokenServiceClient;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::transport::Channel;

use crate::cache::{Key, ReadCache, Writing};
use crate::calls::{
    BatchGetCall, CreateCall, GetCall, PrincipalReceiptCall, ReceiptCall, RevokeCall, RotateCall, TouchCall,
    UpdateCall,
};
use crate::clock::NodesClock;
use crate::config::ClientConfig;
use crate::error::Error;
use crate::model::{CausalToken, Changes, SessionId};
use crate::next_node::Pauses;
use crate::routing::Place;
use crate::runtime::{self, Environment};
use crate::transport::Dialer;
use crate::watch::WatchCall;
use routes::Routes;

/// A client for a Sojourn cluster. See the [crate documentation](crate) for an example.
///
/// Clones are cheap and share the same connections. Dropping the last clone closes them.
#[derive(Clone)]
pub struct Client {
    pub(crate) inner: Arc<Inner>,
}

/// The state shared by all clones of a `Client`.
pub(crate) struct Inner {
    pub(crate) config: ClientConfig,
    cache: Option<ReadCache>,
    nodes_clock: NodesClock,
    environment: Environment,
    dialer: Dialer,
    pub(crate) region: String,
    routes: RwLock<Arc<Routes>>,
    /// Spreads requests over equally preferred nodes. It starts at a random value, so that clients start at
    /// different nodes.
    spread: AtomicUsize,
    started: Instant,
    /// Stops the layout watch task when the last clone of the client is dropped.
    _alive: oneshot::Sender<()>,
}

/// The deadline of one request, and the properties that decide how its attempts are timed and hedged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(crate) deadline: Instant,
    /// True if the node may have to wait for other replicas. `attempt_timeout_ms` then does not apply.
    pub(crate) waits: bool,
    /// True if the request does not require replicas in other regions. Only such requests are hedged.
    pub(crate) is_local: bool,
}

impl Settings {
    /// Adjusts the settings for a request that waits for regions to apply a revocation, if
    /// `waits_for_regions` is true.
    pub(crate) fn awaiting_regions(self, is_asked: bool) -> Self {
        Self { waits: self.waits || is_asked, is_local: self.is_local && !is_asked, ..self }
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
    pub async fn connect_with(config: ClientConfig, environment: Environment) -> Result<Self, Error> {
        config.validate()?;
        let dialer = Dialer::new(&config, environment.connector.clone())?;
        let seen = follow::first_layout(&config, &environment, &dialer).await?;
        let routes = Routes::new(&seen.layout, &seen.region, &Routes::default(), &dialer, &config);
        let (alive, ended) = oneshot::channel();
        let inner = Arc::new(Inner {
            spread: AtomicUsize::new(usize::from(environment.random_key()[0])),
            cache: config.read_cache.clone().map(ReadCache::new),
            nodes_clock: NodesClock::new(),
            config,
            environment,
            dialer,
            region: seen.region,
            routes: RwLock::new(Arc::new(routes)),
            started: runtime::now(),
            _alive: alive,
        });
        // The task holds only a weak reference, so that it does not keep the client alive.
        runtime::spawn(follow::layout(Arc::downgrade(&inner), ended));
        Ok(Self { inner })
    }

    /// Returns the region whose nodes this client prefers.
    #[must_use]
    pub fn region(&self) -> &str {
        &self.inner.region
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

    /// Extends a live session's idle timeout, counting from now. The absolute deadline never moves.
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

    /// Reports which regions have applied a revocation so far. `token` comes from the revocation's first
    /// receipt, and works in any region.
    ///
    /// If the receipt stays pending in every region, the revocation was lost together with the only node that
    /// had it. Revoke the session again.
    pub fn receipt(&self, namespace: &str, id: &SessionId, token: &CausalToken) -> ReceiptCall<'_> {
        ReceiptCall::new(self, namespace, id, token)
    }

    /// Like [`Client::receipt`], but for [`Client::end_session`], [`Client::end_all_sessions`] and
    /// [`Client::end_namespace`].
    pub fn principal_receipt(&self, token: &CausalToken) -> PrincipalReceiptCall<'_> {
        PrincipalReceiptCall::new(self, token)
    }

    /// Reads up to 256 sessions and returns one result per ID, in request order. It does not extend their
    /// idle timeouts.
    pub fn batch_get(&self, namespace: &str, ids: &[SessionId]) -> BatchGetCall<'_> {
        BatchGetCall::new(self, namespace, ids)
    }

    /// Subscribes to a namespace's change feed, starting now or from a cursor. The feed reports sessions as
    /// they are created, updated, rotated, revoked or expired. For each partition, the client prefers a
    /// replica in its own region. The feed keeps the client's connections open until it is dropped.
    ///
    /// ```no_run
    /// # async fn follow(client: sojourn_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut watch = client.watch("shop").principal("ada").await?;
    /// while let Some(events) = watch.next().await {
    ///     for event in events? {
    ///         println!("{event:?}");
    ///     }
    ///     std::fs::write("cursor", watch.cursor().to_bytes())?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn watch(&self, namespace: &str) -> WatchCall<'_> {
        WatchCall::new(self, namespace)
    }

    pub(crate) fn prepare_read(&self, timeout_ms: Option<u32>, options: Option<&ReadOptions>) -> Settings {
        let level = options.map_or(Consistency::Unspecified, ReadOptions::consistency);
        let waits = options.is_some_and(|options| waits(level, &options.causal_token));
        Settings { is_local: is_local(level), ..self.settings(timeout_ms, waits) }
    }

    /// Returns the settings for a write. Adds a random idempotency key if there is none, so that a retry at
    /// the same node is not applied twice.
    pub(crate) fn prepare_write(&self, timeout_ms: Option<u32>, options: &mut WriteOptions) -> Settings {
        if options.idempotency_key.is_empty() {
            options.idempotency_key = Bytes::copy_from_slice(&self.inner.environment.random_key());
        }
        let level = options.consistency();
        let settings = self.settings(timeout_ms, waits(level, &options.causal_token));
        Settings { is_local: is_local(level), ..settings }
    }

    pub(crate) fn cache(&self) -> Option<&ReadCache> {
        self.inner.cache.as_ref()
    }

    /// Returns a token service client for each node, in order of preference.
    #[cfg(feature = "tokens")]
    pub(crate) fn tokens_anywhere(&self) -> Vec<TokenServiceClient<Channel>> {
        self.inner.channels(Place::Anywhere).into_iter().map(TokenServiceClient::new).collect()
    }

    #[cfg(feature = "tokens")]
    pub(crate) fn cluster_id(&self) -> &str {
        &self.inner.config.cluster_id
    }

    /// Generates a random idempotency key, so that a node can recognize a retried request.
    #[cfg(feature = "tokens")]
    pub(crate) fn new_idempotency_key(&self) -> Bytes {
        Bytes::copy_from_slice(&self.inner.environment.random_key())
    }

    /// Returns the estimate of the cluster's clock, which session timestamps must be compared with.
    pub(crate) fn nodes_clock(&self) -> &NodesClock {
        &self.inner.nodes_clock
    }

    /// Invalidates a session in the read cache, if the cache is enabled. Hold the returned guard until the
    /// write completes.
    pub(crate) fn writing(&self, namespace: &str, id: &str) -> Option<Writing<'_>> {
        self.cache().map(|cache| cache.writing(Key::of(namespace, id)))
    }

    pub(crate) fn settings(&self, timeout_ms: Option<u32>, waits: bool) -> Settings {
        let timeout_ms = timeout_ms.unwrap_or(self.inner.config.request_timeout_ms).max(1);
        let deadline = runtime::now() + Duration::from_millis(timeout_ms.into());
        Settings { deadline, waits, is_local: false }
    }
}

fn is_local(level: Consistency) -> bool {
    !matches!(level, Consistency::EachQuorum | Consistency::All)
}

fn waits(level: Consistency, token: &Bytes) -> bool {
    !token.is_empty() || !matches!(level, Consistency::Unspecified | Consistency::LocalOne)
}

impl Inner {
    fn routes(&self) -> Arc<Routes> {
        self.routes.read().clone()
    }

    /// Returns a cluster service client for the node at `address`, even if that node is not in the layout.
    pub(crate) fn cluster_at(&self, address: &str) -> ClusterServiceClient<Channel> {
        let routes = self.routes();
        let known = routes.nodes.iter().find(|node| node.identity.address == address);
        let channel = match known.and_then(|node| node.channel()) {
            Some(channel) => channel,
            None => self.dialer.channel(address, None),
        };
        self.cluster_over(channel)
    }

    fn cluster_over(&self, channel: Channel) -> ClusterServiceClient<Channel> {
        ClusterServiceClient::new(channel).max_decoding_message_size(self.config.message_bytes_max)
    }

    /// Returns a cluster service client for each node, in order of preference.
    pub(crate) fn cluster_anywhere(&self) -> Vec<ClusterServiceClient<Channel>> {
        self.channels(Place::Anywhere).into_iter().map(|it| self.cluster_over(it)).collect()
    }

    /// Returns a directory service client for each node, in order of preference.
    pub(crate) fn directory_anywhere(&self) -> Vec<DirectoryServiceClient<Channel>> {
        let bytes_max = self.config.message_bytes_max;
        let client = |it| DirectoryServiceClient::new(it).max_decoding_message_size(bytes_max);
        self.channels(Place::Anywhere).into_iter().map(client).collect()
    }

    /// Returns a channel to each node for unary requests, in order of preference for `target`.
    fn channels(&self, place: Place) -> Vec<Channel> {
        let routes = self.routes();
        let order = routes.table.order(place, self.next_spread());
        order.filter_map(|index| routes.nodes.get(index)?.channel()).collect()
    }

    fn set_routes(&self, routes: Routes) {
        *self.routes.write() = Arc::new(routes);
    }

    fn next_spread(&self) -> usize {
        self.spread.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the configured retry backoff, capped at `max_ms` milliseconds.
    pub(crate) fn pauses(&self, max_ms: u32) -> Pauses<'_> {
        Pauses::new(&self.config, max_ms, &self.environment)
    }

    fn since_start(&self) -> Duration {
        runtime::now().saturating_duration_since(self.started)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("region", &self.inner.region).finish_non_exhaustive()
    }
}
