//! Starts the membership service by bootstrapping a cluster, joining one, or resuming from disk.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::SnapshotPolicy;
use openraft::error::{InitializeError, RaftError};
use sojourn_base::env::{Environment, Rng};
use sojourn_base::transport::PeerChannels;
use sojourn_model::session::ReplicaId;
use sojourn_storage::store::Store;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::addresses::{AddressExchange, SavedContacts};
use super::bootstrap::{Enrollment, obtain_replica_id};
use super::core::{Backoff, MembershipCore};
use super::disk::Disk;
use super::error::ensure_not_removed;
use super::identity::DiskIdentity;
use super::log_store::LogStore;
use super::network::RaftClientFactory;
use super::peers::{PeerClients, is_transient};
use super::publish::{ViewPublisher, initial_view};
use super::raft_types::{Raft, RaftPeer, raft_id};
use super::state_machine::StateMachine;
use super::{
    Change, ChangeOutcome, ClusterState, JoinCandidate, LocalNode, MembershipConfig, MembershipError,
    MembershipHandle, Refusal, StartupService, election_backoff, join, reconcile, removal_check,
};

/// The replica ID of the node that bootstraps the cluster.
pub(super) const BOOTSTRAP_REPLICA_ID: ReplicaId = ReplicaId(1);

/// How long a node waits for its availability zone to appear in the committed membership, before it submits
/// the zone again.
const ZONE_RETRY_INTERVAL: Duration = Duration::from_secs(10);

pub(super) async fn start(
    local_node: LocalNode,
    config: MembershipConfig,
    store: Arc<dyn Store>,
    env: Environment,
    channels: Arc<dyn PeerChannels>,
    startup_service: &StartupService,
) -> Result<MembershipHandle, MembershipError> {
    local_node.validate()?;
    config.validate()?;
    let disk = Disk::new(store, env.spawn.clone());
    let mut identity = DiskIdentity::load(&disk, &local_node, &env.rng).await?;
    let mut contacts = SavedContacts::load(&disk).await?;
    channels.recall(&contacts.resolved);
    let candidate = identity.candidate(&local_node);
    let peers = PeerClients {
        channels,
        cluster_id: local_node.cluster_id.clone(),
        key_fingerprint: local_node.key_fingerprint,
        message_bytes_max: config.message_bytes_max,
        request_timeout: Duration::from_millis(config.call_timeout_ms),
        view: None,
    };
    let is_restart = identity.replica.is_some();
    let (state_machine, committed_state) = StateMachine::open(disk.clone()).await?;
    // A node that stopped after it got its ID, but before it received any cluster state, must join again. It
    // gets the same ID.
    let must_rejoin =
        committed_state.borrow().nodes.is_empty() && identity.replica != Some(BOOTSTRAP_REPLICA_ID);
    let (replica, seed_state) = match identity.replica.filter(|_| !must_rejoin) {
        Some(replica) => (replica, ClusterState::default()),
        None => {
            let local_node = &local_node;
            let candidate = &candidate;
            let peers = &peers;
            let config = &config;
            let env = &env;
            let disk = &disk;
            let has_joined_before = is_restart;
            let enrollment = Enrollment {
                local_node,
                candidate,
                peers,
                config,
                env,
                disk,
                startup_service,
                has_joined_before,
            };
            let assignment = obtain_replica_id(&enrollment, &mut contacts).await?;
            DiskIdentity::save_announced_weight(disk, local_node).await?;
            assignment
        }
    };
    // Save after a restart too, because a disk from an earlier release has no key fingerprint. The configured
    // key is known to be correct, since the membership state was just read with it.
    identity.save_replica_id(&disk, replica).await?;
    contacts = SavedContacts { cluster_exists: true, callers: BTreeSet::new(), ..contacts };
    contacts.book.announce(replica, &local_node.advertise, local_node.key_fingerprint);
    // Save before any peer receives the announcement, so that the next start always uses a higher version
    // number.
    contacts.save(&disk).await?;
    let address_exchange = AddressExchange::new(disk.clone(), contacts);
    start_raft_and_tasks(StartupContext {
        local_node,
        config,
        env,
        disk,
        peers,
        address_exchange,
        replica,
        is_restart,
        seed_state,
        candidate,
        state_machine,
        committed_state,
    })
    .await
}

/// Everything that is needed to start Raft, once the node has a replica ID.
struct StartupContext {
    local_node: LocalNode,
    config: MembershipConfig,
    env: Environment,
    disk: Disk,
    peers: PeerClients,
    address_exchange: AddressExchange,
    replica: ReplicaId,
    /// Whether this node had already joined the cluster before this start, so that its disk contained a
    /// replica ID.
    is_restart: bool,
    /// The cluster state that a seed node sent when it admitted this node. It is empty if this node resumed
    /// from disk or bootstrapped the cluster.
    seed_state: ClusterState,
    candidate: JoinCandidate,
    state_machine: StateMachine,
    committed_state: watch::Receiver<Arc<ClusterState>>,
}

async fn start_raft_and_tasks(setup: StartupContext) -> Result<MembershipHandle, MembershipError> {
    let StartupContext {
        local_node,
        config,
        env,
        disk,
        peers,
        address_exchange,
        replica,
        is_restart,
        seed_state,
        candidate,
        state_machine,
        committed_state,
    } = setup;
    let stored_state = committed_state.borrow().clone();
    if let Some(this_node) = stored_state.nodes.get(&replica) {
        ensure_not_removed(replica, this_node.state)?;
    }
    let initial_state =
        if seed_state.epoch > stored_state.epoch { seed_state } else { (*stored_state).clone() };
    let (view_sender, view) =
        watch::channel(Arc::new(initial_view(&initial_state, &address_exchange.book.borrow())));
    let (fatal_error, fatal_error_watch) = watch::channel(None);
    let fatal_error = Arc::new(fatal_error);
    let peers = PeerClients { view: Some(view.clone()), ..peers };
    let network = RaftClientFactory {
        peers: peers.clone(),
        view: view.clone(),
        replica,
        advertised_address: local_node.advertise.clone(),
        retry_delay: Duration::from_millis(config.heartbeat_ms),
        fatal_error: fatal_error.clone(),
    };
    let raft_config = Arc::new(raft_config(&local_node, &config, &env));
    let log = LogStore::new(disk.clone());
    let raft = Raft::new(raft_id(replica), raft_config, network, log.clone(), state_machine).await;
    let raft = raft.map_err(|fatal| MembershipError::Stopped { detail: fatal.to_string() })?;
    let publisher = ViewPublisher {
        replica,
        key_file: local_node.key_file.clone(),
        committed_state: committed_state.clone(),
        metrics: raft.metrics(),
        address_book: address_exchange.book.subscribe(),
        view: view_sender,
        fatal_error: fatal_error.clone(),
    };
    let (peer_verifier, last_leader_contact_at, abstains_until) = Default::default();
    let core = Arc::new(MembershipCore {
        raft,
        replica,
        local_node,
        config,
        peers,
        address_exchange,
        view,
        committed_state,
        fatal_error,
        env,
        disk: disk.clone(),
        log,
        peer_verifier,
        last_leader_contact_at,
        abstains_until,
    });
    // Count the start as contact with a leader, so that the removal check measures from now.
    core.record_leader_contact();
    let members = MembershipHandle {
        core: core.clone(),
        fatal_error: fatal_error_watch,
        shutdown_token: CancellationToken::new(),
    };
    members.spawn("membership publisher", publisher.run());
    members.spawn("membership reconciler", reconcile::run(core.clone(), candidate.clone()));
    members.spawn("membership elections", election_backoff::run(core.clone()));
    members.spawn("membership silence", removal_check::run(core.clone(), candidate.clone()));
    if replica == BOOTSTRAP_REPLICA_ID && stored_state.nodes.is_empty() {
        bootstrap_cluster(&core).await?;
    }
    members.spawn("membership meeting", core.clone().run_address_exchange());
    // After a restart, the address or weight may have changed. A new node announces itself only if it has a
    // zone, because the leader may have dropped the zone from its join request.
    if is_restart || !candidate.zone.is_empty() {
        members.spawn("membership announcement", announce_until_committed(core, candidate, disk));
    }
    Ok(members)
}

impl MembershipHandle {
    /// Spawns a background task that is canceled when the membership shuts down.
    pub(super) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let stopped = self.shutdown_token.clone().cancelled_owned();
        self.core.env.spawn.spawn(
            name,
            Box::pin(async move {
                tokio::select! {
                    () = stopped => {}
                    () = task => {}
                }
            }),
        );
    }
}

/// Builds the openraft configuration.
///
/// openraft would pick one random election timeout for the life of the process. This function picks that
/// timeout with the node's own random number generator instead, so that simulated runs are reproducible. The
/// `election_backoff` module adds a different random delay to each election.
fn raft_config(local: &LocalNode, config: &MembershipConfig, env: &Environment) -> openraft::Config {
    let range = config.election_timeout_ms_min..config.election_timeout_ms_max;
    let total_timeout_ms = env.rng.with(|rng| rng.random_range(range));
    // A follower waits for the leader's lease and then for the election timeout. openraft makes both equally
    // long, so each is half of the total.
    let election_timeout_ms = (total_timeout_ms / 2).max(config.heartbeat_ms + 1);
    openraft::Config {
        cluster_name: local.cluster_id.clone(),
        heartbeat_interval: config.heartbeat_ms,
        election_timeout_min: election_timeout_ms,
        // A range with only one value leaves openraft nothing to randomize.
        election_timeout_max: election_timeout_ms + 1,
        install_snapshot_timeout: config.call_timeout_ms,
        max_payload_entries: config.snapshot_entries,
        replication_lag_threshold: config.snapshot_entries * 2,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(config.snapshot_entries),
        // JSON needs up to four bytes for each snapshot byte, so a chunk must be much smaller than the
        // message limit.
        snapshot_max_chunk_size: u64::try_from(config.message_bytes_max / 8).unwrap_or(u64::MAX),
        max_in_snapshot_log_to_keep: config.snapshot_entries / 4,
        ..openraft::Config::default()
    }
}

/// Initializes Raft with this node as the only voter. Then waits until the node has become the leader and its
/// background task has committed the initial cluster state.
async fn bootstrap_cluster(core: &MembershipCore) -> Result<(), MembershipError> {
    let stopped = |detail: String| MembershipError::Stopped { detail };
    let peer = RaftPeer {
        address: core.local_node.advertise.clone(),
        name: core.local_node.name.clone(),
        region: core.local_node.region.clone(),
    };
    let members = std::collections::BTreeMap::from([(raft_id(core.replica), peer)]);
    match core.raft.initialize(members).await {
        // `NotAllowed` means that an earlier start already initialized Raft.
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
        Err(error) => return Err(stopped(error.to_string())),
    }
    let timeout_ms = core.config.join_timeout_ms;
    let mut view = core.view.clone();
    let bootstrapped = view.wait_for(|view| view.nodes.contains_key(&BOOTSTRAP_REPLICA_ID));
    match tokio::time::timeout(Duration::from_millis(timeout_ms), bootstrapped).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(stopped("Raft has stopped".to_owned())),
        Err(_) => {
            let detail = "the bootstrap node did not elect itself leader".to_owned();
            Err(MembershipError::JoinTimedOut { timeout_ms, detail })
        }
    }
}

/// Submits this node's address, weight and availability zone to the cluster, and retries until Raft has
/// committed them. Stops the node if the cluster rejects it, for example because it was removed.
async fn announce_until_committed(core: Arc<MembershipCore>, mut candidate: JoinCandidate, disk: Disk) {
    let mut backoff = Backoff::new(&core.config);
    loop {
        let outcome = announce_once(&core, &candidate).await;
        match outcome {
            Ok(_) => {
                if let Err(error) = DiskIdentity::save_announced_weight(&disk, &core.local_node).await {
                    sojourn_base::warn!(%error, "cannot save the weight that was announced to the cluster");
                }
                // Further attempts only repeat the zone. They must not undo a weight that an operator sets in
                // the meantime.
                candidate.keeps_weight = true;
                if wait_for_zone_commit(&core).await {
                    return;
                }
            }
            Err(MembershipError::Refused(Refusal::Removed { replica })) => {
                core.fatal_error.send_replace(Some(MembershipError::Removed { replica }));
                return;
            }
            Err(error) if is_transient(&error) => {
                sojourn_base::info!(%error, "cannot announce this node to the cluster yet; retrying")
            }
            Err(error) => {
                sojourn_base::error!(%error, "the cluster rejected this node");
                core.fatal_error.send_replace(Some(error));
                return;
            }
        }
        tokio::time::sleep(backoff.next_delay(&core.env)).await;
    }
}

/// Waits up to [`ZONE_ANNOUNCEMENT_RETRY_INTERVAL`] for this node's availability zone to appear in the
/// committed membership, and returns whether it did. The leader omits the zone as long as any member runs a
/// release without zone support.
async fn wait_for_zone_commit(core: &MembershipCore) -> bool {
    let mut view = core.view.clone();
    let committed = view
        .wait_for(|view| view.nodes.get(&core.replica).is_some_and(|node| node.zone == core.local_node.zone));
    let is_committed = tokio::time::timeout(ZONE_RETRY_INTERVAL, committed).await.is_ok();
    if !is_committed {
        sojourn_base::info!("node.zone takes effect once all nodes run a release that supports zones");
    }
    is_committed
}

/// Submits this node's current address, weight and availability zone to the cluster, by sending its join
/// request again. Tries the Raft leader first, and then the other known nodes.
pub(super) async fn announce_once(
    core: &MembershipCore,
    candidate: &JoinCandidate,
) -> Result<ReplicaId, MembershipError> {
    // Use a shorter timeout than `propose_timeout_ms`, because a removed node never finds a leader.
    let timeout = Duration::from_millis(core.config.call_timeout_ms);
    match core.propose_within(timeout, &Change::Join(candidate.clone())).await {
        Ok(ChangeOutcome::Refused(refusal)) => Err(refusal.into()),
        Ok(_) => Ok(core.replica),
        // This node cannot reach a leader, but other nodes may be able to.
        Err(error) if is_transient(&error) => {
            let mut addresses: Vec<String> = core.local_node.other_seeds().cloned().collect();
            let nodes = core.view.borrow().nodes.clone();
            addresses.extend(
                nodes.into_values().filter(|node| node.replica != core.replica).map(|node| node.address),
            );
            let (replica, peer_state) = join::try_join_once(&addresses, candidate, &core.peers).await?;
            // The leader may have joined while this node was down. Confirming the peer's members lets this
            // node accept that leader's Raft requests.
            core.confirm_members(&peer_state.nodes);
            Ok(replica)
        }
        Err(error) => Err(error),
    }
}
