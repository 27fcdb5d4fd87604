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

use super::addresses::{Contacts, Meeting};
use super::core::{Backoff, Core};
use super::disk::Disk;
use super::error::must_not_be_removed;
use super::founding::{Entry, enter};
use super::identity::DiskIdentity;
use super::log_store::LogStore;
use super::network::Network;
use super::peers::{Peers, is_passing};
use super::publish::{Publisher, initial};
use super::raft_types::{Raft, RaftPeer, raft_id};
use super::state_machine::StateMachine;
use super::{
    Candidate, Change, ChangeOutcome, ClusterState, Lobby, LocalNode, Members, MembershipConfig,
    MembershipError, Refusal, elections, join, reconcile, silence,
};

/// The replica ID of the node that bootstraps the cluster.
pub(super) const FOUNDER: ReplicaId = ReplicaId(1);

/// How long a node waits for its availability zone to be committed before it announces the zone again.
const ZONE_RETRY: Duration = Duration::from_secs(10);

pub(super) async fn start(
    local: LocalNode,
    config: MembershipConfig,
    store: Arc<dyn Store>,
    env: Environment,
    channels: Arc<dyn PeerChannels>,
    lobby: &Lobby,
) -> Result<Members, MembershipError> {
    local.validate()?;
    config.validate()?;
    let disk = Disk::new(store, env.spawn.clone());
    let mut identity = DiskIdentity::load(&disk, &local, &env.rng).await?;
    let mut contacts = Contacts::load(&disk).await?;
    channels.recall(&contacts.resolved);
    let candidate = identity.candidate(&local);
    let peers = Peers {
        channels,
        cluster_id: local.cluster_id.clone(),
        key: local.key_fingerprint,
        message_bytes_max: config.message_bytes_max,
        call_timeout: Duration::from_millis(config.call_timeout_ms),
        view: None,
    };
    let came_back = identity.replica.is_some();
    let (machine, states) = StateMachine::open(disk.clone()).await?;
    // A node that stopped after it got its ID, but before it received any cluster state, must join again. It
    // gets the same ID.
    let is_ignorant = states.borrow().nodes.is_empty() && identity.replica != Some(FOUNDER);
    let (replica, told) = match identity.replica.filter(|_| !is_ignorant) {
        Some(replica) => (replica, ClusterState::default()),
        None => {
            let (local, candidate, peers) = (&local, &candidate, &peers);
            let (config, env, disk, was_let_in) = (&config, &env, &disk, came_back);
            let entry = Entry { local, candidate, peers, config, env, disk, lobby, was_let_in };
            let entered = enter(&entry, &mut contacts).await?;
            DiskIdentity::weight_told(disk, local).await?;
            entered
        }
    };
    // Save after a restart too, because a disk from an earlier release has no key fingerprint. The configured
    // key is known to be correct, since the membership state was just read with it.
    identity.allot(&disk, replica).await?;
    contacts = Contacts { cluster_exists: true, callers: BTreeSet::new(), ..contacts };
    contacts.book.announce(replica, &local.advertise, local.key_fingerprint);
    // Save before any peer receives the announcement, so that the next start always uses a higher version
    // number.
    contacts.save(&disk).await?;
    let meeting = Meeting::new(disk.clone(), contacts);
    run(Setup {
        local,
        config,
        env,
        disk,
        peers,
        meeting,
        replica,
        came_back,
        told,
        candidate,
        machine,
        states,
    })
    .await
}

/// Everything that is needed to start Raft, once the node has a replica ID.
struct Setup {
    local: LocalNode,
    config: MembershipConfig,
    env: Environment,
    disk: Disk,
    peers: Peers,
    meeting: Meeting,
    replica: ReplicaId,
    /// Whether the disk already contained a replica ID at startup.
    came_back: bool,
    /// The cluster state from the seed's join response. It is empty if the node did not join during this
    /// start.
    told: ClusterState,
    candidate: Candidate,
    machine: StateMachine,
    states: watch::Receiver<Arc<ClusterState>>,
}

async fn run(setup: Setup) -> Result<Members, MembershipError> {
    let Setup {
        local,
        config,
        env,
        disk,
        peers,
        meeting,
        replica,
        came_back,
        told,
        candidate,
        machine,
        states,
    } = setup;
    let known = states.borrow().clone();
    if let Some(own) = known.nodes.get(&replica) {
        must_not_be_removed(replica, own.state)?;
    }
    let first = if told.epoch > known.epoch { told } else { (*known).clone() };
    let (view_sender, view) = watch::channel(Arc::new(initial(&first, &meeting.book.borrow())));
    let (verdict, verdict_watch) = watch::channel(None);
    let verdict = Arc::new(verdict);
    let peers = Peers { view: Some(view.clone()), ..peers };
    let network = Network {
        peers: peers.clone(),
        view: view.clone(),
        replica,
        address: local.advertise.clone(),
        retry_pause: Duration::from_millis(config.heartbeat_ms),
        verdict: verdict.clone(),
    };
    let raft_config = Arc::new(raft_config(&local, &config, &env));
    let log = LogStore::new(disk.clone());
    let raft = Raft::new(raft_id(replica), raft_config, network, log.clone(), machine).await;
    let raft = raft.map_err(|fatal| MembershipError::Stopped { detail: fatal.to_string() })?;
    let publisher = Publisher {
        replica,
        key_file: local.key_file.clone(),
        states: states.clone(),
        metrics: raft.metrics(),
        book: meeting.book.subscribe(),
        view: view_sender,
        verdict: verdict.clone(),
    };
    let (introductions, leader_heard, abstains_until) = Default::default();
    let core = Arc::new(Core {
        raft,
        replica,
        local,
        config,
        peers,
        meeting,
        view,
        states,
        verdict,
        env,
        disk: disk.clone(),
        log,
        introductions,
        leader_heard,
        abstains_until,
    });
    // Count the start as contact with a leader, so that the removal check measures from now.
    core.hear_leader();
    let members = Members { core: core.clone(), verdict: verdict_watch, stop: CancellationToken::new() };
    members.spawn("membership publisher", publisher.run());
    members.spawn("membership reconciler", reconcile::run(core.clone(), candidate.clone()));
    members.spawn("membership elections", elections::run(core.clone()));
    members.spawn("membership silence", silence::run(core.clone(), candidate.clone()));
    if replica == FOUNDER && known.nodes.is_empty() {
        found(&core).await?;
    }
    members.spawn("membership meeting", core.clone().meet_all());
    // After a restart, the address or weight may have changed. A new node announces itself only if it has a
    // zone, because the leader may have dropped the zone from its join request.
    if came_back || !candidate.zone.is_empty() {
        members.spawn("membership announcement", announce(core, candidate, disk));
    }
    Ok(members)
}

impl Members {
    /// Spawns a background task that is canceled when the membership shuts down.
    pub(super) fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        let stopped = self.stop.clone().cancelled_owned();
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
/// openraft picks one random election timeout for the life of the process. This function picks the timeout
/// from the node's own generator instead, so that the simulator can replay elections. The `election_backoff`
/// module adds randomness to each election.
fn raft_config(local: &LocalNode, config: &MembershipConfig, env: &Environment) -> openraft::Config {
    let range = config.election_timeout_ms_min..config.election_timeout_ms_max;
    let drawn_ms = env.rng.with(|rng| rng.random_range(range));
    // A follower waits for the leader's lease and then for the election timeout. openraft makes both equally
    // long, so each is half of the total.
    let election_timeout_ms = (drawn_ms / 2).max(config.heartbeat_ms + 1);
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

/// Initializes Raft with this node as the only voter, and waits until the reconciler has committed the
/// initial cluster state.
async fn found(core: &Core) -> Result<(), MembershipError> {
    let stopped = |detail: String| MembershipError::Stopped { detail };
    let peer = RaftPeer {
        address: core.local.advertise.clone(),
        name: core.local.name.clone(),
        region: core.local.region.clone(),
    };
    let members = std::collections::BTreeMap::from([(raft_id(core.replica), peer)]);
    match core.raft.initialize(members).await {
        // `NotAllowed` means that an earlier start already initialized Raft.
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
        Err(error) => return Err(stopped(error.to_string())),
    }
    let timeout_ms = core.config.join_timeout_ms;
    let mut view = core.view.clone();
    let founded = view.wait_for(|view| view.nodes.contains_key(&FOUNDER));
    match tokio::time::timeout(Duration::from_millis(timeout_ms), founded).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(stopped("Raft has stopped".to_owned())),
        Err(_) => {
            let detail = "the bootstrap node did not elect itself leader".to_owned();
            Err(MembershipError::JoinTimedOut { timeout_ms, detail })
        }
    }
}

/// Announces this node's address, weight and zone to the cluster, and retries until they are committed. Stops
/// the node if the cluster rejects it, for example because it was removed.
async fn announce(core: Arc<Core>, mut candidate: Candidate, disk: Disk) {
    let mut pause = Backoff::new(&core.config);
    loop {
        let told = tell(&core, &candidate).await;
        match told {
            Ok(_) => {
                if let Err(error) = DiskIdentity::weight_told(&disk, &core.local).await {
                    sojourn_base::warn!(%error, "cannot save the weight that was announced to the cluster");
                }
                // Further attempts only repeat the zone. They must not undo a weight that an operator sets in
                // the meantime.
                candidate.keeps_weight = true;
                if is_zone_committed(&core).await {
                    return;
                }
            }
            Err(MembershipError::Refused(Refusal::Removed { replica })) => {
                core.verdict.send_replace(Some(MembershipError::Removed { replica }));
                return;
            }
            Err(error) if is_passing(&error) => {
                sojourn_base::info!(%error, "cannot announce this node to the cluster yet; retrying")
            }
            Err(error) => {
                sojourn_base::error!(%error, "the cluster rejected this node");
                core.verdict.send_replace(Some(error));
                return;
            }
        }
        tokio::time::sleep(pause.next(&core.env)).await;
    }
}

/// Waits up to [`ZONE_RETRY_INTERVAL`] for this node's zone to be committed, and returns whether it was. The
/// zone is not committed while any member runs a release without zone support.
async fn is_zone_committed(core: &Core) -> bool {
    let mut view = core.view.clone();
    let committed =
        view.wait_for(|view| view.nodes.get(&core.replica).is_some_and(|node| node.zone == core.local.zone));
    let is_committed = tokio::time::timeout(ZONE_RETRY, committed).await.is_ok();
    if !is_committed {
        sojourn_base::info!("node.zone takes effect once all nodes run a release that supports zones");
    }
    is_committed
}

/// Announces this node by repeating its join, through the leader or else through any other known node.
pub(super) async fn tell(core: &Core, candidate: &Candidate) -> Result<ReplicaId, MembershipError> {
    // Use a shorter timeout than `propose_timeout_ms`, because a removed node never finds a leader.
    let timeout = Duration::from_millis(core.config.call_timeout_ms);
    match core.propose_within(timeout, &Change::Join(candidate.clone())).await {
        Ok(ChangeOutcome::Refused(refusal)) => Err(refusal.into()),
        Ok(_) => Ok(core.replica),
        // This node cannot reach a leader, but other nodes may be able to.
        Err(error) if is_passing(&error) => {
            let mut asked: Vec<String> = core.local.other_seeds().cloned().collect();
            let nodes = core.view.borrow().nodes.clone();
            asked.extend(
                nodes.into_values().filter(|node| node.replica != core.replica).map(|node| node.address),
            );
            let (replica, told) = join::ask_each(&asked, candidate, &core.peers).await?;
            // The leader may have joined while this node was down. Confirming the peer's members lets this
            // node accept that leader's Raft requests.
            core.introduce(&told.nodes);
            Ok(replica)
        }
        Err(error) => Err(error),
    }
}
