//! Runs the pure replication core, and performs its I/O: links, timers, log reads and transfers.

mod dial;
mod effects;
mod hello;
mod link;
mod outgoing;
mod probe;
mod sent_bytes;
mod service;
mod sync_report;
mod wire;
mod workers;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_base::env::{Environment, StdRng};
use sojourn_base::transport::PeerChannels;
use sojourn_membership::{Membership, MembershipWatch};
use sojourn_model::session::{Origin, ReplicaId};
use sojourn_proto::replication::v1 as pb;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

pub use dial::LinkOrigin;
pub use hello::{PROTOCOL_VERSION, PeerRejection, caller, check_caller, check_hello, hello};
pub use sent_bytes::SentBytes;
pub use service::ReplicationServer;
pub use sync_report::complete_partition_records;

// Former names of the items above.
#[allow(deprecated, reason = "released paths keep working")]
#[doc(hidden)]
pub use {self::hello::Refusal, self::sync_report::complete_all};

use self::outgoing::OutgoingItem;
use super::acks::Acks;
use super::config::ReplicationConfig;
use super::core::{Core, Handover, PeerState, RegionConnectivity, Topology};
use super::forward::ForwardMethod;
use super::key_requests::{KeyHandler, KeysMethod};
use super::region::RegionState;
use super::replica::{Replica, SyncReports};
use super::request_stream::RequestStreams;

/// How often a node that is shutting down checks whether its peers have received its writes.
const FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The handle to a node's replication subsystem. Dropping it stops replication.
pub struct Replication {
    pub(crate) shared: Arc<Shared>,
}

/// The state that all replication tasks share.
pub(crate) struct Shared {
    pub(crate) local_origin: Origin,
    pub(crate) replica: Arc<dyn Replica>,
    pub(crate) membership: MembershipWatch,
    pub(crate) config: ReplicationConfig,
    pub(crate) env: Environment,
    pub(crate) acks: Acks,
    /// Notified after each event that the replication core handles, because any event may change which writes
    /// the peers are known to have.
    pub(crate) peer_state_changed: Notify,
    pub(crate) forward_streams: RequestStreams<ForwardMethod>,
    pub(crate) key_request_streams: RequestStreams<KeysMethod>,
    pub(crate) key_handler: OnceLock<Weak<dyn KeyHandler>>,
    pub(crate) region: RegionState,
    /// Whether peers must support key generations, the version numbers of Redis keys that were deleted and
    /// created again. Set once the cluster stores such records, which the previous release cannot read.
    needs_generations: AtomicBool,
    pub(crate) broadcasts: super::broadcast::BroadcastQueues,
    pub(crate) shutdown_token: CancellationToken,
    /// Sends flush requests to the task that pushes writes to peers. The task signals the enclosed channel
    /// once it has pushed all committed writes.
    push_barriers: mpsc::UnboundedSender<oneshot::Sender<()>>,
    channels: Arc<dyn PeerChannels>,
    sync_reports: Arc<dyn SyncReports>,
    /// Whether this node is currently reporting to the membership module that it has synced its new
    /// partitions.
    is_reporting_sync: AtomicBool,
    pub(crate) sent_bytes: Arc<SentBytes>,
    link_registration_lock: Mutex<()>,
    region_connectivity: watch::Sender<RegionConnectivity>,
    pub(crate) state: Mutex<DriverState>,
}

/// The replication core and the open links, guarded by one lock.
pub(crate) struct DriverState {
    pub(crate) core: Core,
    rng: StdRng,
    links: BTreeMap<ReplicaId, OpenLink>,
    last_link_id: u64,
    /// Whether each peer's release lacked support for key generations (version numbers of recreated Redis
    /// keys) when its link last opened. Contains every peer that has connected since this node started.
    peer_lacks_generations: BTreeMap<ReplicaId, bool>,
}

struct OpenLink {
    id: u64,
    origin: LinkOrigin,
    features: hello::PeerFeatures,
    sender: mpsc::Sender<OutgoingItem>,
    closed: CancellationToken,
    /// The monotonic time at which the peer last responded to a forwarded request or a health check.
    last_response_at: Duration,
    probe: Option<probe::Probe>,
}

impl Replication {
    /// Starts replication for any `Replica` implementation. Spawns the tasks that dial peers, push writes,
    /// gossip, and repair records. `config` must have passed [`ReplicationConfig::validate`].
    #[must_use]
    pub fn start_with(
        replica: Arc<dyn Replica>,
        membership: MembershipWatch,
        channels: Arc<dyn PeerChannels>,
        sync_reports: Arc<dyn SyncReports>,
        config: ReplicationConfig,
        env: Environment,
    ) -> Arc<Self> {
        let local_origin = replica.origin();
        let topology = Topology::new(local_origin, &membership.borrow());
        let now = env.clock.now();
        let mut core = Core::new(config.clone(), topology, replica.clock_bounds(), now);
        let region_connectivity = watch::Sender::new(core.region_connectivity(now.monotonic));
        replica.set_clock(core.clock_verdict());
        replica.set_serving_deadline(core.serving_deadline());
        let rng = env.rng.fork("replication.core");
        let region = RegionState::default();
        region.publish(core.lease_state(), core.topology(), true);
        let state = DriverState {
            core,
            rng,
            links: BTreeMap::new(),
            last_link_id: 0,
            peer_lacks_generations: BTreeMap::new(),
        };
        let (push_barriers, barriers) = mpsc::unbounded_channel();
        let (broadcasts, broadcast_queue) = super::broadcast::BroadcastQueues::new();
        let shared = Arc::new(Shared {
            local_origin,
            replica,
            membership,
            config,
            env,
            acks: Acks::default(),
            peer_state_changed: Notify::new(),
            forward_streams: RequestStreams::default(),
            key_request_streams: RequestStreams::default(),
            key_handler: OnceLock::new(),
            region,
            needs_generations: AtomicBool::new(false),
            broadcasts,
            shutdown_token: CancellationToken::new(),
            push_barriers,
            channels,
            sync_reports,
            is_reporting_sync: AtomicBool::new(false),
            sent_bytes: Arc::default(),
            link_registration_lock: Mutex::new(()),
            region_connectivity,
            state: Mutex::new(state),
        });
        shared.spawn("replication.membership", shared.clone().watch_membership());
        shared.spawn("replication.timer", shared.clone().run_tick_loop());
        shared.spawn("replication.push", shared.clone().run_push_loop(barriers));
        shared.spawn("replication.partials", shared.clone().run_partial_record_repair());
        shared.spawn("replication.lapse", shared.clone().run_idle_expiry());
        shared.spawn("replication.broadcast", shared.clone().send_broadcasts(broadcast_queue));
        Arc::new(Self { shared })
    }

    /// Returns the replication status of every peer, as this node sees it.
    #[must_use]
    pub fn peers(&self) -> Vec<PeerState> {
        let now = self.shared.env.clock.monotonic();
        self.shared.state.lock().core.peers(now, &*self.shared.replica)
    }

    /// Returns the maximum age of the writes that this node may be missing, as
    /// [`ReplicationCore::replication_lag`] computes it.
    #[must_use]
    pub fn lag(&self) -> Duration {
        let now = self.shared.env.clock.monotonic();
        self.shared.state.lock().core.replication_lag(now)
    }

    /// Returns the number of log entries that this node knows it is missing.
    #[must_use]
    pub fn missing_entries(&self) -> u64 {
        self.shared.state.lock().core.missing_entries(&*self.shared.replica)
    }

    /// Returns whether every peer has reported, since this node started, that it supports key generations
    /// (version numbers of recreated Redis keys). The result stays valid while a peer is offline: it cannot
    /// be downgraded, because the previous release does not open its data directory.
    pub fn all_support_generations(&self) -> bool {
        let state = self.shared.state.lock();
        state
            .core
            .topology()
            .peers()
            .iter()
            .all(|peer| state.peer_lacks_generations.get(peer) == Some(&false))
    }

    /// Rejects all future links with nodes whose release does not support key generations (version numbers of
    /// recreated Redis keys).
    pub fn require_generations(&self) {
        self.shared.needs_generations.store(true, Ordering::Release);
    }

    /// Returns the number of partitions whose records differ from a peer's even though both nodes have
    /// received the same writes.
    #[must_use]
    pub fn differing_partitions(&self) -> usize {
        self.shared.state.lock().core.differing_partitions()
    }

    /// Returns the handover progress of the partitions that are no longer assigned to this node.
    #[must_use]
    pub fn handover(&self) -> Handover {
        self.shared.state.lock().core.handover(&*self.shared.replica)
    }

    /// Returns the number of partitions that rebalancing requires this node to sync, and how many of them are
    /// synced. Returns `None` if no sync is in progress.
    #[must_use]
    pub fn sync_progress(&self) -> Option<(usize, usize)> {
        self.shared.state.lock().core.sync_progress()
    }

    /// Subscribes to changes in this node's connectivity to the other nodes of its region.
    #[must_use]
    pub fn watch_region_connectivity(&self) -> watch::Receiver<RegionConnectivity> {
        self.shared.region_connectivity.subscribe()
    }

    /// Returns the bytes sent on links to other regions since startup, excluding TLS overhead.
    #[must_use]
    pub fn wan_sent_bytes_total(&self) -> u64 {
        self.shared.sent_bytes.cross_region()
    }

    /// Returns the counters of bytes sent to other nodes, by traffic type.
    #[must_use]
    pub fn sent_bytes(&self) -> &SentBytes {
        &self.shared.sent_bytes
    }

    /// Waits until all connected peers have received the writes that this node has accepted so far, including
    /// those that it forwards for other regions. Call this before shutdown, so that the peers can serve those
    /// writes afterward.
    pub async fn flush_to_peers(&self) {
        let shared = &self.shared;
        let (pushed, barrier) = oneshot::channel();
        // An error means that replication has stopped, so there is nothing to wait for.
        if shared.push_barriers.send(pushed).is_err() || barrier.await.is_err() {
            return;
        }
        // Read the clock after the barrier, because a peer's lag is measured from the time at which an entry
        // was pushed.
        let started_at = shared.env.clock.monotonic();
        loop {
            let waited_ms = shared.env.clock.monotonic().saturating_sub(started_at).as_millis();
            // Ignore entries that were pushed after the barrier. Otherwise, steady traffic could prolong the
            // wait indefinitely.
            let lacks_earlier_entries =
                |peer: &PeerState| peer.lag_entries > 0 && u128::from(peer.lag_ms) >= waited_ms;
            if !self.peers().iter().any(|peer| peer.connected && lacks_earlier_entries(peer)) {
                return;
            }
            tokio::time::sleep(FLUSH_POLL_INTERVAL).await;
        }
    }

    /// Closes all links and stops all replication tasks.
    #[allow(clippy::unused_async, reason = "the node's parts stop alike")]
    pub async fn shutdown(&self) {
        self.shared.shutdown_token.cancel();
    }
}

impl Drop for Replication {
    fn drop(&mut self) {
        self.shared.shutdown_token.cancel();
    }
}

impl Shared {
    pub(crate) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.env.spawn.spawn(name, Box::pin(task));
    }

    pub(crate) fn membership(&self) -> Arc<Membership> {
        self.membership.borrow().clone()
    }

    /// Returns the `Caller` message that identifies this node in requests to peers.
    pub(crate) fn caller(&self) -> pb::Caller {
        hello::caller(&self.membership(), self.local_origin)
    }

    /// Returns the maximum size of a gRPC message on any replication stream, in bytes.
    pub(crate) fn message_bytes_max(&self) -> usize {
        // Allow four times the configured size, because framing adds bytes and peers may have higher limits.
        // The minimum of 4 MiB ensures that the largest record fits with any settings.
        (4 * self.config.batch_bytes_max.max(self.config.transfer_chunk_bytes_max)).max(4 << 20)
    }

    /// Returns the IDs of the peers that have an open link.
    pub(crate) fn linked_peers(&self) -> Vec<ReplicaId> {
        self.state.lock().links.keys().copied().collect()
    }

    pub(crate) fn is_linked(&self, peer: ReplicaId) -> bool {
        self.state.lock().links.contains_key(&peer)
    }

    /// Returns whether `peer` has an open link and implements the `Reconcile` RPC, which transfers only the
    /// records that differ.
    pub(crate) fn supports_recovery(&self, peer: ReplicaId) -> bool {
        self.state.lock().links.get(&peer).is_some_and(|link| link.features.supports_recovery)
    }

    /// Returns whether `peer` has an open link and reported in its handshake that it can decrypt encrypted
    /// session IDs.
    pub(crate) fn supports_encrypted_ids(&self, peer: ReplicaId) -> bool {
        self.state.lock().links.get(&peer).is_some_and(|link| link.features.supports_encrypted_ids)
    }
}

impl Replication {
    #[deprecated(note = "renamed to `watch_region_connectivity`")]
    #[doc(hidden)]
    pub fn company(&self) -> watch::Receiver<RegionConnectivity> {
        self.watch_region_connectivity()
    }

    #[deprecated(note = "renamed to `flush_to_peers`")]
    #[doc(hidden)]
    pub async fn handed_over(&self) {
        self.flush_to_peers().await
    }
}

#[cfg(test)]
mod tests;
