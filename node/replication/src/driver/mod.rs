//! Runs the core: links, timers, log reads, transfers.

mod dial;
mod effects;
mod hello;
mod link;
mod outgoing;
mod probe;
mod sent;
mod service;
mod sync;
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
pub use hello::{PROTOCOL_VERSION, Refusal, caller, check_caller, check_hello, hello};
pub use sent::SentBytes;
pub use service::ReplicationServer;
pub use sync::complete_all;

use self::outgoing::Outgoing;
use super::acks::Acks;
use super::config::ReplicationConfig;
use super::core::{Company, Core, Handover, PeerState, Topology};
use super::forward::ForwardMethod;
use super::key_requests::{KeyHandler, KeysMethod};
use super::lane::Lanes;
use super::region::Region;
use super::replica::{Replica, SyncReports};

/// Pause between looks at what peers have yet to take from a node that stops.
const HANDED_OVER_POLL: Duration = Duration::from_millis(5);

/// Replication of one node.
pub struct Replication {
    pub(crate) shared: Arc<Shared>,
}

/// What all tasks of replication share.
pub(crate) struct Shared {
    pub(crate) me: Origin,
    pub(crate) replica: Arc<dyn Replica>,
    pub(crate) membership: MembershipWatch,
    pub(crate) config: ReplicationConfig,
    pub(crate) env: Environment,
    pub(crate) acks: Acks,
    /// Wakes whoever waits for what this node knows of others.
    pub(crate) learned: Notify,
    pub(crate) forwards: Lanes<ForwardMethod>,
    pub(crate) key_lanes: Lanes<KeysMethod>,
    pub(crate) key_handler: OnceLock<Weak<dyn KeyHandler>>,
    pub(crate) region: Region,
    /// The cluster stores records that the last release cannot read.
    needs_generations: AtomicBool,
    pub(crate) broadcasts: super::broadcast::Broadcasts,
    pub(crate) stopping: CancellationToken,
    /// Answered by the task that pushes this node's writes, once it has pushed all that are made.
    push_barriers: mpsc::UnboundedSender<oneshot::Sender<()>>,
    channels: Arc<dyn PeerChannels>,
    reports: Arc<dyn SyncReports>,
    /// A report to the membership is under way.
    reporting: AtomicBool,
    pub(crate) sent: Arc<SentBytes>,
    registering: Mutex<()>,
    company: watch::Sender<Company>,
    pub(crate) state: Mutex<State>,
}

pub(crate) struct State {
    pub(crate) core: Core,
    rng: StdRng,
    links: BTreeMap<ReplicaId, OpenLink>,
    links_opened: u64,
    /// For each peer that has been linked since the start, whether it last ran a release without generations.
    is_outdated: BTreeMap<ReplicaId, bool>,
}

struct OpenLink {
    id: u64,
    origin: LinkOrigin,
    features: hello::Features,
    sender: mpsc::Sender<Outgoing>,
    closed: CancellationToken,
    /// When the peer last responded to a forwarded request or a probe.
    responded_at: Duration,
    probe: Option<probe::Probe>,
}

impl Replication {
    /// Starts replication: links to all nodes, push, gossip, transfers, fetching.
    /// The settings must have passed [`ReplicationConfig::validate`].
    #[must_use]
    pub fn start_with(
        replica: Arc<dyn Replica>,
        membership: MembershipWatch,
        channels: Arc<dyn PeerChannels>,
        reports: Arc<dyn SyncReports>,
        config: ReplicationConfig,
        env: Environment,
    ) -> Arc<Self> {
        let me = replica.origin();
        let topology = Topology::new(me, &membership.borrow());
        let now = env.clock.now();
        let mut core = Core::new(config.clone(), topology, replica.clock_bounds(), now);
        let company = watch::Sender::new(core.company(now.monotonic));
        replica.set_clock(core.clock_verdict());
        replica.set_current_until(core.current_until());
        let rng = env.rng.fork("replication.core");
        let region = Region::default();
        region.publish(core.lease_state(), core.topology(), true);
        let state =
            State { core, rng, links: BTreeMap::new(), links_opened: 0, is_outdated: BTreeMap::new() };
        let (push_barriers, barriers) = mpsc::unbounded_channel();
        let (broadcasts, to_broadcast) = super::broadcast::Broadcasts::new();
        let shared = Arc::new(Shared {
            me,
            replica,
            membership,
            config,
            env,
            acks: Acks::default(),
            learned: Notify::new(),
            forwards: Lanes::default(),
            key_lanes: Lanes::default(),
            key_handler: OnceLock::new(),
            region,
            needs_generations: AtomicBool::new(false),
            broadcasts,
            stopping: CancellationToken::new(),
            push_barriers,
            channels,
            reports,
            reporting: AtomicBool::new(false),
            sent: Arc::default(),
            registering: Mutex::new(()),
            company,
            state: Mutex::new(state),
        });
        shared.spawn("replication.membership", shared.clone().follow_membership());
        shared.spawn("replication.timer", shared.clone().tick());
        shared.spawn("replication.push", shared.clone().push(barriers));
        shared.spawn("replication.partials", shared.clone().complete_partials());
        shared.spawn("replication.lapse", shared.clone().lapse());
        shared.spawn("replication.broadcast", shared.clone().send_broadcasts(to_broadcast));
        Arc::new(Self { shared })
    }

    /// How every other node does, as this one sees it.
    #[must_use]
    pub fn peers(&self) -> Vec<PeerState> {
        let now = self.shared.env.clock.monotonic();
        self.shared.state.lock().core.peers(now, &*self.shared.replica)
    }

    /// How old the writes may be that this node lacks; see [`Core::lag`].
    #[must_use]
    pub fn lag(&self) -> Duration {
        let now = self.shared.env.clock.monotonic();
        self.shared.state.lock().core.lag(now)
    }

    /// How many entries this node knows that it lacks.
    #[must_use]
    pub fn missing_entries(&self) -> u64 {
        self.shared.state.lock().core.missing_entries(&*self.shared.replica)
    }

    /// Whether every member has reported since this node's start that it supports generations. A node cannot go back to
    /// the last release afterwards, because that release does not open its data.
    pub fn all_support_generations(&self) -> bool {
        let state = self.shared.state.lock();
        state.core.topology().peers().iter().all(|peer| state.is_outdated.get(peer) == Some(&false))
    }

    /// Rejects links with nodes of the last release from now on.
    pub fn require_generations(&self) {
        self.shared.needs_generations.store(true, Ordering::Release);
    }

    /// Of how many partitions a peer holds other records, though both know of the same writes.
    #[must_use]
    pub fn differing_partitions(&self) -> usize {
        self.shared.state.lock().core.differing_partitions()
    }

    /// How far this node has handed over partitions that are no longer its own.
    #[must_use]
    pub fn handover(&self) -> Handover {
        self.shared.state.lock().core.handover(&*self.shared.replica)
    }

    /// How many partitions this node must hold before the next layout serves, and how many it does.
    #[must_use]
    pub fn sync_progress(&self) -> Option<(usize, usize)> {
        self.shared.state.lock().core.sync_progress()
    }

    /// Follows how this node stands to the other nodes of its region.
    #[must_use]
    pub fn company(&self) -> watch::Receiver<Company> {
        self.shared.company.subscribe()
    }

    /// Bytes sent to nodes of other regions on links since the start, before TLS.
    #[must_use]
    pub fn wan_sent_bytes_total(&self) -> u64 {
        self.shared.sent.wan()
    }

    /// Bytes sent to other nodes, by what they were for.
    #[must_use]
    pub fn sent_bytes(&self) -> &SentBytes {
        &self.shared.sent
    }

    /// Waits until the peers that are linked have taken all that was written here, and all that
    /// this node was to pass on, up to now: so that it is theirs to serve when this node has gone.
    pub async fn handed_over(&self) {
        let shared = &self.shared;
        let (pushed, barrier) = oneshot::channel();
        // An error means that replication has ended, and then there is nothing to wait for.
        if shared.push_barriers.send(pushed).is_err() || barrier.await.is_err() {
            return;
        }
        // Not before the barrier: what a peer lacks is dated by when it was pushed.
        let asked_at = shared.env.clock.monotonic();
        loop {
            let waited_ms = shared.env.clock.monotonic().saturating_sub(asked_at).as_millis();
            let is_due = |peer: &PeerState| peer.lag_entries > 0 && u128::from(peer.lag_ms) >= waited_ms;
            if !self.peers().iter().any(|peer| peer.connected && is_due(peer)) {
                return;
            }
            tokio::time::sleep(HANDED_OVER_POLL).await;
        }
    }

    /// Closes all links and ends all tasks.
    #[allow(clippy::unused_async, reason = "the node's parts stop alike")]
    pub async fn shutdown(&self) {
        self.shared.stopping.cancel();
    }
}

impl Drop for Replication {
    fn drop(&mut self) {
        self.shared.stopping.cancel();
    }
}

impl Shared {
    pub(crate) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.env.spawn.spawn(name, Box::pin(task));
    }

    pub(crate) fn membership(&self) -> Arc<Membership> {
        self.membership.borrow().clone()
    }

    /// Says who this node is.
    pub(crate) fn caller(&self) -> pb::Caller {
        hello::caller(&self.membership(), self.me)
    }

    /// The largest message on any of the streams.
    pub(crate) fn message_bytes_max(&self) -> usize {
        // Batches may grow by their framing, and peers may be configured with more.
        // The largest record must fit whatever the settings are.
        (4 * self.config.batch_bytes_max.max(self.config.transfer_chunk_bytes_max)).max(4 << 20)
    }

    /// Links that are open now, by replica id.
    pub(crate) fn connected(&self) -> Vec<ReplicaId> {
        self.state.lock().links.keys().copied().collect()
    }

    pub(crate) fn is_linked(&self, peer: ReplicaId) -> bool {
        self.state.lock().links.contains_key(&peer)
    }

    /// Whether a linked peer serves `Reconcile`.
    pub(crate) fn supports_recovery(&self, peer: ReplicaId) -> bool {
        self.state.lock().links.get(&peer).is_some_and(|link| link.features.supports_recovery)
    }

    /// As the peer has said when its link was opened.
    pub(crate) fn opens_sealed_ids(&self, peer: ReplicaId) -> bool {
        self.state.lock().links.get(&peer).is_some_and(|link| link.features.opens_sealed_ids)
    }
}

#[cfg(test)]
mod tests;
