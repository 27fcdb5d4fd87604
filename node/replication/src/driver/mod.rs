//! Runs the pure replication core, and performs its I/O: links, timers, log reads and transfers.

pub(crate) mod ack_waiters;
mod barrier;
mod broadcasting;
pub(crate) mod commands;
pub(crate) mod commits;
mod confirmations;
mod cpu_pressure;
mod dial;
mod effects;
mod fetching;
mod forwarding;
mod hello;
mod http_urls;
mod in_sync_control;
mod in_sync_storage;
mod incoming;
pub(crate) mod key_requests;
mod link;
mod log_reads;
mod outgoing;
mod peer_wait;
mod probe;
mod push;
pub(crate) mod redis_peers;
mod region_access;
pub(crate) mod request_stream;
mod resource_usage;
mod send_queue;
mod sent_bytes;
mod service;
mod shedding;
mod sync_report;
mod unapplied;
mod wire;
mod workers;
pub(crate) mod write_claims;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_base::env::{Environment, StdRng};
use sojourn_base::transport::PeerChannels;
use sojourn_membership::{Membership, MembershipWatch};
use sojourn_model::session::{Origin, ReplicaId};
use sojourn_proto::cluster::v1::InSyncStatus;
use sojourn_proto::replication::v1 as pb;
use sojourn_storage::engine::Engine;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

pub use hello::{
    PROTOCOL_VERSION, PeerRejection, authenticate_calling_node, build_caller_identity, build_hello_frame,
    check_hello,
};
pub use link::LinkIdentity;
pub use sent_bytes::SentBytes;
pub use service::ReplicationServer;
pub use sync_report::repair_incomplete_records_in_partition;

#[doc(hidden)]
pub use crate::compat::driver::*;

use self::ack_waiters::AckWaiters;
use self::commands::CommandForwarding;
use self::commits::{CommitState, Commits};
use self::cpu_pressure::CpuPressure;
use self::forwarding::ForwardRpc;
use self::key_requests::{RedisKeyRequestHandler, RedisKeysRpc};
use self::outgoing::PeerSendQueueItem;
use self::redis_peers::RedisPeerHandler;
use self::request_stream::RequestStreams;
use self::write_claims::WriteClaimRpc;
use super::acks::ConfirmationTracker;
use super::config::ReplicationConfig;
use super::core::{HandoverProgress, PeerState, PeerWait, RegionConnectivity, ReplicationCore, Topology};
use super::region::PartitionOwnershipState;
use super::replica::{MembershipReporter, Replica};

/// How often a node that is shutting down checks whether its peers have received its writes.
const SHUTDOWN_FLUSH_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The handle to a node's replication subsystem. Dropping it stops replication.
pub struct Replication {
    pub(crate) context: Arc<ReplicationContext>,
}

/// The state that all replication tasks share.
pub(crate) struct ReplicationContext {
    is_full: AtomicBool,
    /// A copy of the result of `cpu_pressure`, which requests read without the lock.
    is_cpu_saturated: AtomicBool,
    pub(crate) local_origin: Origin,
    /// The URL that this node advertises for its HTTP port, or an empty string.
    http_url: String,
    pub(crate) local_replica: Arc<dyn Replica>,
    pub(crate) membership: MembershipWatch,
    pub(crate) config: ReplicationConfig,
    pub(crate) env: Environment,
    pub(crate) confirmation_tracker: ConfirmationTracker,
    /// Notified after each event that the replication core handles, because any event may change which writes
    /// the peers are known to have.
    pub(crate) peer_progress_notifier: Notify,
    forwarded_request_streams: RequestStreams<ForwardRpc>,
    forwarded_request_count: AtomicU64,
    /// The monotonic time at which the peers' last report of congestion expires, in microseconds.
    forwarding_congested_until_us: AtomicU64,
    write_claim_streams: RequestStreams<WriteClaimRpc>,
    redis_key_request_streams: RequestStreams<RedisKeysRpc>,
    pub(crate) redis_key_request_handler: OnceLock<Weak<dyn RedisKeyRequestHandler>>,
    redis_peer_handler: OnceLock<Weak<dyn RedisPeerHandler>>,
    pub(crate) partition_ownership: PartitionOwnershipState,
    commands: CommandForwarding,
    commits: Commits,
    /// Links with nodes that do not support this data format are rejected.
    required_data_format: AtomicU32,
    pub(crate) is_rebuilding: AtomicBool,
    /// Whether an operator has accepted the loss of what no reachable replica has.
    pub(crate) may_rebuild_alone: AtomicBool,
    unrecoverable_record_count: AtomicU64,
    nodes_without_partitions: Mutex<fetching::NodesWithoutPartitions>,
    pub(crate) broadcast_queues: super::broadcast::BroadcastQueues,
    pub(crate) shutdown_token: CancellationToken,
    /// Sends flush requests to the task that pushes writes to peers. Each request is a one-shot sender, which
    /// the task signals once it has pushed all committed writes.
    flush_request_sender: mpsc::UnboundedSender<oneshot::Sender<()>>,
    peer_channels: Arc<dyn PeerChannels>,
    sync_and_link_loss_reporter: Arc<dyn MembershipReporter>,
    /// Whether this node is currently reporting to the membership module that it has synced its new
    /// partitions.
    is_reporting_partitions_synced: AtomicBool,
    pub(crate) sent_byte_counters: Arc<SentBytes>,
    link_registration_lock: Mutex<()>,
    region_connectivity_sender: watch::Sender<RegionConnectivity>,
    in_sync_status_sender: watch::Sender<InSyncStatus>,
    missed_writes_sender: watch::Sender<crate::in_sync::MissedWrites>,
    disk_fault_reports_sender: watch::Sender<u64>,
    pub(crate) state: Mutex<ReplicationDriverState>,
}

/// The replication state machine and the open connections to peers, guarded by one lock.
pub(crate) struct ReplicationDriverState {
    pub(crate) core: ReplicationCore,
    rng: StdRng,
    ack_waiters: AckWaiters,
    commits: CommitState,
    cpu_pressure: CpuPressure,
    peers_with_paced_messages: BTreeSet<ReplicaId>,
    paced_message_notifier: Arc<Notify>,
    heartbeats_requested_at: Duration,
    links: BTreeMap<ReplicaId, OpenLink>,
    last_assigned_link_id: u64,
    /// The wait for the peers after this node's start, or `None` once it has ended.
    peer_wait: Option<PeerWait>,
}

struct OpenLink {
    id: u64,
    identity: LinkIdentity,
    peer_data_format: u32,
    peer_http_url: String,
    sent_usage: pb::ResourceUsage,
    received_usage: pb::ResourceUsage,
    outgoing_sender: mpsc::Sender<PeerSendQueueItem>,
    held_messages: Vec<PeerSendQueueItem>,
    /// Whether the last batch that this node sent was unhurried.
    may_hold_ack: bool,
    close_token: CancellationToken,
    /// The monotonic time at which the peer last responded to a forwarded request or a health check.
    last_response_at: Duration,
    active_probe: Option<probe::PeerHealthProbe>,
}

impl Replication {
    /// Starts replication for any `Replica` implementation. Spawns the tasks that dial peers, push writes,
    /// gossip, and repair records. `config` must have passed [`ReplicationConfig::validate`].
    #[must_use]
    pub fn start_with_replica(
        local_replica: Arc<dyn Replica>,
        membership: MembershipWatch,
        peer_channels: Arc<dyn PeerChannels>,
        sync_and_link_loss_reporter: Arc<dyn MembershipReporter>,
        config: ReplicationConfig,
        env: Environment,
    ) -> Arc<Self> {
        Self::start_with_storage(
            (local_replica, None),
            membership,
            peer_channels,
            sync_and_link_loss_reporter,
            config,
            env,
            String::new(),
        )
    }

    /// Staged commits need the engine behind the replica.
    pub(crate) fn start_with_storage(
        (local_replica, engine): (Arc<dyn Replica>, Option<Arc<Engine>>),
        membership: MembershipWatch,
        peer_channels: Arc<dyn PeerChannels>,
        sync_and_link_loss_reporter: Arc<dyn MembershipReporter>,
        config: ReplicationConfig,
        env: Environment,
        http_url: String,
    ) -> Arc<Self> {
        let local_origin = local_replica.origin();
        let (commits, commit_state) = Commits::open(local_origin.replica, engine);
        let topology = Topology::new(local_origin, &membership.borrow());
        let now = env.clock.now();
        let mut core = ReplicationCore::new(config.clone(), topology, local_replica.clock_bounds(), now);
        let region_connectivity_sender = watch::Sender::new(core.region_connectivity(now.monotonic));
        local_replica.set_clock(core.clock_verdict());
        local_replica.allow_serving_requests_until(core.may_serve_local_data_until());
        let rng = env.rng.fork("replication.core");
        let partition_ownership = PartitionOwnershipState::default();
        partition_ownership.publish_leases_and_owners(&core, true, false);
        let in_sync_status_sender = watch::Sender::new(core.in_sync().status());
        let state = ReplicationDriverState {
            core,
            rng,
            ack_waiters: AckWaiters::default(),
            commits: commit_state,
            cpu_pressure: CpuPressure::default(),
            peers_with_paced_messages: BTreeSet::new(),
            paced_message_notifier: Arc::default(),
            heartbeats_requested_at: Duration::ZERO,
            links: BTreeMap::new(),
            last_assigned_link_id: 0,
            peer_wait: Some(PeerWait::new(now.monotonic)),
        };
        let (flush_request_sender, barriers) = mpsc::unbounded_channel();
        let context = Arc::new(ReplicationContext {
            is_full: AtomicBool::new(false),
            is_cpu_saturated: AtomicBool::new(false),
            commands: CommandForwarding::new(local_origin.incarnation, config.forward_bytes_max),
            commits,
            local_origin,
            http_url,
            local_replica,
            membership,
            config,
            env,
            confirmation_tracker: ConfirmationTracker::default(),
            peer_progress_notifier: Notify::new(),
            forwarded_request_streams: RequestStreams::default(),
            forwarded_request_count: AtomicU64::new(0),
            forwarding_congested_until_us: AtomicU64::new(0),
            write_claim_streams: RequestStreams::default(),
            redis_key_request_streams: RequestStreams::default(),
            redis_key_request_handler: OnceLock::new(),
            redis_peer_handler: OnceLock::new(),
            partition_ownership,
            is_rebuilding: AtomicBool::new(false),
            may_rebuild_alone: AtomicBool::new(false),
            unrecoverable_record_count: AtomicU64::new(0),
            nodes_without_partitions: Mutex::default(),
            required_data_format: AtomicU32::new(sojourn_storage::internal::PREVIOUS_DATA_FORMAT),
            broadcast_queues: super::broadcast::BroadcastQueues::new(),
            shutdown_token: CancellationToken::new(),
            flush_request_sender,
            peer_channels,
            sync_and_link_loss_reporter,
            is_reporting_partitions_synced: AtomicBool::new(false),
            sent_byte_counters: Arc::default(),
            link_registration_lock: Mutex::new(()),
            region_connectivity_sender,
            in_sync_status_sender,
            missed_writes_sender: watch::Sender::default(),
            disk_fault_reports_sender: watch::Sender::default(),
            state: Mutex::new(state),
        });
        // A region of one node has its set from the start.
        let inputs = context.follow_in_sync_set(&mut context.state.lock());
        context.handle_in_sync_inputs(inputs);
        context.spawn_worker("replication.membership", context.clone().watch_membership());
        context.spawn_worker("replication.timer", context.clone().run_tick_loop());
        context.spawn_worker("replication.push", context.clone().push_local_writes_to_peers(barriers));
        context.spawn_worker("replication.pacing", context.clone().send_paced_messages());
        context.spawn_worker("replication.partials", context.clone().run_incomplete_record_repair());
        context.spawn_worker("replication.lapse", context.clone().run_idle_session_expiry_loop());
        Arc::new(Self { context })
    }

    /// Returns the replication status of every peer, as this node sees it.
    #[must_use]
    pub fn peer_states(&self) -> Vec<PeerState> {
        let now = self.context.env.clock.monotonic();
        self.context.state.lock().core.peer_states(now, &*self.context.local_replica)
    }

    /// Returns the maximum age of the writes that this node may be missing, as
    /// [`ReplicationCore::replication_lag`] computes it.
    #[must_use]
    pub fn replication_lag(&self) -> Duration {
        let now = self.context.env.clock.monotonic();
        self.context.state.lock().core.replication_lag(now)
    }

    /// Returns the number of log entries that this node knows it is missing.
    #[must_use]
    pub fn missing_entry_count(&self) -> u64 {
        self.context.state.lock().core.missing_entry_count(&*self.context.local_replica)
    }

    /// Returns whether every peer is known to support the data format `format`.
    #[doc(hidden)]
    #[must_use]
    pub fn peers_support_data_format(&self, format: u32) -> bool {
        format <= self.context.required_data_format.load(Ordering::Acquire)
    }

    /// Closes and rejects links with nodes that do not support the data format `format`.
    #[doc(hidden)]
    pub fn require_data_format(&self, format: u32) {
        self.context.required_data_format.fetch_max(format, Ordering::Release);
        let state = self.context.state.lock();
        state
            .links
            .values()
            .filter(|link| link.peer_data_format < format)
            .for_each(|link| link.close_token.cancel());
    }

    /// Returns the number of partitions whose records differ from a peer's even though both nodes have
    /// received the same writes.
    #[must_use]
    pub fn diverged_partition_count(&self) -> usize {
        self.context.state.lock().core.diverged_partition_count()
    }

    /// Returns the handover progress of the partitions that are no longer assigned to this node.
    ///
    /// Replication applies a new layout one task after the membership reports it. Until then, it cannot know what has to
    /// be handed over, so at least one partition counts as unconfirmed.
    #[must_use]
    pub fn handover_progress(&self) -> HandoverProgress {
        let layout_version = self.context.membership.borrow().layout.version;
        let core = &self.context.state.lock().core;
        let mut progress = core.handover_progress(&*self.context.local_replica);
        if core.topology().layout().version < layout_version {
            progress.unconfirmed = progress.unconfirmed.max(1);
        }
        progress
    }

    /// Returns the number of partitions that rebalancing requires this node to sync, and how many of them are
    /// synced. Returns `None` if no sync is in progress.
    #[must_use]
    pub fn total_and_synced_partition_counts(&self) -> Option<(usize, usize)> {
        self.context.state.lock().core.total_and_synced_partition_counts()
    }

    /// Subscribes to changes in this node's connectivity to the other nodes of its region.
    #[must_use]
    pub fn watch_region_connectivity(&self) -> watch::Receiver<RegionConnectivity> {
        self.context.region_connectivity_sender.subscribe()
    }

    /// Returns the bytes sent on links to other regions since startup, excluding TLS overhead.
    #[must_use]
    pub fn wan_sent_bytes_total(&self) -> u64 {
        self.context.sent_byte_counters.cross_region_bytes()
    }

    /// Returns the counters of bytes sent to other nodes, by traffic type.
    #[must_use]
    pub fn sent_byte_counters(&self) -> &SentBytes {
        &self.context.sent_byte_counters
    }

    /// Waits until all connected peers have received the writes that this node has accepted so far, including
    /// those that it forwards for other regions. Call this before shutdown, so that the peers can serve those
    /// writes afterward.
    pub async fn flush_to_peers(&self) {
        let shared = &self.context;
        let (pushed, barrier) = oneshot::channel();
        // An error means that replication has stopped, so there is nothing to wait for.
        if shared.flush_request_sender.send(pushed).is_err() || barrier.await.is_err() {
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
            if !self.peer_states().iter().any(|peer| peer.connected && lacks_earlier_entries(peer)) {
                return;
            }
            tokio::time::sleep(SHUTDOWN_FLUSH_POLL_INTERVAL).await;
        }
    }

    /// Closes all links and stops all replication tasks.
    #[allow(clippy::unused_async, reason = "the node's parts stop alike")]
    pub async fn shutdown(&self) {
        self.context.shutdown_token.cancel();
        // No tick will end their wait anymore.
        let mut state = self.context.state.lock();
        state.ack_waiters = AckWaiters::default();
        state.commits.abandon_waiters();
    }
}

impl Drop for Replication {
    fn drop(&mut self) {
        self.context.shutdown_token.cancel();
    }
}

impl ReplicationContext {
    pub(crate) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.env.spawn.spawn(name, Box::pin(task));
    }

    /// Spawns a task that must run until replication shuts down.
    pub(crate) fn spawn_worker(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.env.spawn.spawn_worker_until(name, &self.shutdown_token, task);
    }

    pub(crate) fn membership(&self) -> Arc<Membership> {
        self.membership.borrow().clone()
    }

    /// Returns the `Caller` message that identifies this node in requests to peers.
    pub(crate) fn caller_identity(&self) -> pb::Caller {
        hello::build_caller_identity(&self.membership(), self.local_origin)
    }

    /// Returns the maximum size of a gRPC message on any replication stream, in bytes.
    pub(crate) fn grpc_message_bytes_max(&self) -> usize {
        // Allow four times the configured size, because framing adds bytes and peers may have higher limits.
        // The minimum of 4 MiB ensures that the largest record fits with any settings.
        (4 * self.config.batch_bytes_max.max(self.config.transfer_chunk_bytes_max)).max(4 << 20)
    }

    /// Returns the IDs of the peers that have an open link.
    pub(crate) fn connected_peers(&self) -> Vec<ReplicaId> {
        self.state.lock().links.keys().copied().collect()
    }

    pub(crate) fn has_open_link(&self, peer: ReplicaId) -> bool {
        self.state.lock().links.contains_key(&peer)
    }
}

#[cfg(test)]
mod tests;
