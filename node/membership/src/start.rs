//! Starts the membership service by bootstrapping a cluster, joining one, or resuming from disk.

use std::collections::BTreeSet;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::SnapshotPolicy;
use openraft::error::{InitializeError, RaftError};
use sojourn_base::env::{Environment, Rng};
use sojourn_base::transport::PeerChannels;
use sojourn_model::session::ReplicaId;
use sojourn_storage::store::Store;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::addresses::{AddressExchange, SavedPeerAddresses};
use super::announce::register_node_until_committed;
use super::bootstrap::{BOOTSTRAP_REPLICA_ID, BootstrapOrJoinContext, obtain_replica_id};
use super::cluster_record::{ClusterRecord, RecordInputs, RecordKeeper};
use super::core::MembershipCore;
use super::disk::MembershipStore;
use super::error::ensure_not_removed;
use super::identity::DataDirectoryIdentity;
use super::log_store::RaftLogStore;
use super::network::RaftClientFactory;
use super::peers::PeerClients;
use super::pending_writes::PendingWrites;
use super::publish::{MembershipPublisher, build_initial_membership};
use super::raft_types::{Raft, RaftPeer, to_raft_id};
use super::state_machine::StateMachine;
use super::{
    ClusterState, JoinCandidate, LocalNode, MembershipConfig, MembershipError, MembershipHandle,
    StartupService, election_backoff, reconcile, removal_check,
};

/// Bootstraps, joins or resumes the cluster's Raft group on this node.
///
/// The future is boxed so that the Raft code is compiled once, in this crate. The body of an `async fn` is
/// compiled in each crate that awaits it.
pub fn start_membership_service(
    local_node: LocalNode,
    config: MembershipConfig,
    record_inputs: RecordInputs,
    store: Arc<dyn Store>,
    env: Environment,
    grpc_channels: Arc<dyn PeerChannels>,
    startup_service: &StartupService,
) -> BoxFuture<'_, Result<MembershipHandle, MembershipError>> {
    Box::pin(bootstrap_join_or_resume(
        local_node,
        config,
        record_inputs,
        store,
        env,
        grpc_channels,
        startup_service,
    ))
}

async fn bootstrap_join_or_resume(
    local_node: LocalNode,
    config: MembershipConfig,
    record_inputs: RecordInputs,
    store: Arc<dyn Store>,
    env: Environment,
    grpc_channels: Arc<dyn PeerChannels>,
    pre_join_request_handler: &StartupService,
) -> Result<MembershipHandle, MembershipError> {
    local_node.validate()?;
    config.validate()?;
    let disk = MembershipStore::new(store, env.spawn.clone());
    let mut identity = DataDirectoryIdentity::load(&disk, &local_node, &env.rng).await?;
    let mut contacts = SavedPeerAddresses::load(&disk).await?;
    grpc_channels.recall(&contacts.dns_cache);
    let join_candidate = identity.build_join_candidate(&local_node);
    let minority = record_inputs.minority;
    let record =
        Arc::new(RecordKeeper::load(disk.clone(), join_candidate.store_id.clone(), record_inputs).await?);
    let peer_clients = PeerClients {
        record: Some(record.clone()),
        grpc_channels,
        cluster_id: local_node.cluster_id.clone(),
        key_fingerprint: local_node.key_fingerprint,
        message_bytes_max: config.message_bytes_max,
        request_timeout: Duration::from_millis(config.call_timeout_ms),
        membership_watch: None,
    };
    let is_restart = identity.replica.is_some();
    let (state_machine, committed_state) = StateMachine::open(disk.clone()).await?;
    // A node that stopped after it got its ID, but before it received any cluster state, must join again. It
    // gets the same ID.
    let must_rejoin =
        committed_state.borrow().nodes.is_empty() && identity.replica != Some(BOOTSTRAP_REPLICA_ID);
    let (local_replica_id, state_from_join_response) = match identity.replica.filter(|_| !must_rejoin) {
        Some(local_replica_id) => (local_replica_id, ClusterState::default()),
        None => {
            let local_node = &local_node;
            let join_candidate = &join_candidate;
            let peer_clients = &peer_clients;
            let config = &config;
            let env = &env;
            let disk = &disk;
            let has_joined_before = is_restart;
            let enrollment = BootstrapOrJoinContext {
                local_node,
                join_candidate,
                peer_clients,
                config,
                env,
                disk,
                pre_join_request_handler,
                has_joined_before,
            };
            let assignment = obtain_replica_id(&enrollment, &mut contacts).await?;
            DataDirectoryIdentity::save_reported_node_weight(disk, local_node).await?;
            assignment
        }
    };
    // Save after a restart too, because a disk from an earlier release has no key fingerprint. The configured
    // key is known to be correct, since the membership state was just read with it.
    identity.save_replica_id(&disk, local_replica_id).await?;
    // From here on, this node bootstraps the cluster even if it crashes first.
    if local_replica_id == BOOTSTRAP_REPLICA_ID && committed_state.borrow().nodes.is_empty() {
        record.merge(ClusterRecord::of_new_cluster(minority)).await?;
    }
    contacts = SavedPeerAddresses {
        cluster_exists: true,
        addresses_from_incoming_requests: BTreeSet::new(),
        ..contacts
    };
    contacts.address_book.record_local_address(
        local_replica_id,
        &local_node.advertise,
        local_node.key_fingerprint,
    );
    // Save before any peer receives the announcement, so that the next start always uses a higher version
    // number.
    contacts.save(&disk).await?;
    let address_exchange = AddressExchange::new(disk.clone(), contacts);
    start_raft_and_tasks(RaftStartupContext {
        local_node,
        config,
        env,
        disk,
        peer_clients,
        address_exchange,
        local_replica_id,
        is_restart,
        state_from_join_response,
        record,
        join_candidate,
        state_machine,
        committed_state,
    })
    .await
}

/// Everything that is needed to start Raft, once the node has a replica ID.
struct RaftStartupContext {
    local_node: LocalNode,
    config: MembershipConfig,
    env: Environment,
    disk: MembershipStore,
    peer_clients: PeerClients,
    address_exchange: AddressExchange,
    local_replica_id: ReplicaId,
    /// Whether this node had already joined the cluster before this start, so that its disk contained a
    /// replica ID.
    is_restart: bool,
    /// The cluster state that a seed node sent when it admitted this node. It is empty if this node resumed
    /// from disk or bootstrapped the cluster.
    state_from_join_response: ClusterState,
    record: Arc<RecordKeeper>,
    join_candidate: JoinCandidate,
    state_machine: StateMachine,
    committed_state: watch::Receiver<Arc<ClusterState>>,
}

async fn start_raft_and_tasks(setup: RaftStartupContext) -> Result<MembershipHandle, MembershipError> {
    let RaftStartupContext {
        local_node,
        config,
        env,
        disk,
        peer_clients,
        address_exchange,
        local_replica_id,
        is_restart,
        state_from_join_response,
        record,
        join_candidate,
        state_machine,
        committed_state,
    } = setup;
    let stored_state = committed_state.borrow().clone();
    if let Some(this_node) = stored_state.nodes.get(&local_replica_id) {
        ensure_not_removed(local_replica_id, this_node.state)?;
    }
    let initial_state = if state_from_join_response.epoch > stored_state.epoch {
        state_from_join_response
    } else {
        (*stored_state).clone()
    };
    let (view_sender, membership_watch) = watch::channel(Arc::new(build_initial_membership(
        &initial_state,
        &address_exchange.address_book.borrow(),
    )));
    let (fatal_error_sender, fatal_error_watch) = watch::channel(None);
    let fatal_error_sender = Arc::new(fatal_error_sender);
    let peer_clients = PeerClients { membership_watch: Some(membership_watch.clone()), ..peer_clients };
    let network = RaftClientFactory {
        peer_clients: peer_clients.clone(),
        membership_watch: membership_watch.clone(),
        local_replica_id,
        advertised_address: local_node.advertise.clone(),
        retry_delay: Duration::from_millis(config.heartbeat_ms),
        fatal_error_sender: fatal_error_sender.clone(),
    };
    let raft_config = Arc::new(build_raft_config(&local_node, &config, &env));
    let mut log_store = RaftLogStore::new(disk.clone());
    log_store.give_up_leadership(to_raft_id(local_replica_id)).await?;
    let raft =
        Raft::new(to_raft_id(local_replica_id), raft_config, network, log_store.clone(), state_machine).await;
    let raft = raft.map_err(|fatal| MembershipError::Stopped { detail: fatal.to_string() })?;
    let (fetched_state_sender, fetched_state) = watch::channel(stored_state.clone());
    let publisher = MembershipPublisher {
        fetched_state,
        local_replica_id,
        cluster_key_path: local_node.key_file.clone(),
        committed_state: committed_state.clone(),
        raft_metrics: raft.metrics(),
        address_book: address_exchange.address_book.subscribe(),
        membership_sender: view_sender,
        fatal_error_sender: fatal_error_sender.clone(),
    };
    let (peer_verifier, last_leader_contact_at, abstain_from_elections_until) = Default::default();
    let core = Arc::new(MembershipCore {
        record,
        peer_ahead: watch::Sender::default(),
        fetched_state: fetched_state_sender,
        raft,
        pending_writes: PendingWrites::default(),
        local_replica_id,
        local_node,
        config,
        peer_clients,
        address_exchange,
        membership_watch,
        committed_state,
        fatal_error_sender,
        env,
        disk: disk.clone(),
        log_store,
        peer_verifier,
        last_leader_contact_at,
        abstain_from_elections_until,
    });
    // Count the start as contact with a leader, so that the removal check measures from now.
    core.record_leader_contact();
    let handle = MembershipHandle {
        membership_core: core.clone(),
        fatal_error_receiver: fatal_error_watch,
        shutdown_token: CancellationToken::new(),
    };
    handle.spawn_worker("membership publisher", publisher.run());
    handle.spawn_worker(
        "membership reconciler",
        reconcile::run_reconciler(core.clone(), join_candidate.clone()),
    );
    handle.spawn_worker("membership catch-up", super::catch_up::fetch_state_from_peers_ahead(core.clone()));
    handle.spawn_worker("membership elections", election_backoff::run_election_backoff(core.clone()));
    handle.spawn_background_task(
        "membership silence",
        removal_check::watch_for_local_node_removal(core.clone(), join_candidate.clone()),
    );
    if local_replica_id == BOOTSTRAP_REPLICA_ID && stored_state.nodes.is_empty() {
        bootstrap_cluster(&core).await?;
    }
    handle.spawn_worker("membership meeting", core.clone().run_address_exchange());
    handle.spawn_worker("membership upgrade", core.clone().finish_finalizing());
    // After a restart, the address or weight may have changed. A new node announces itself only if it has a
    // zone, because the leader may have dropped the zone from its join request.
    if is_restart || !join_candidate.zone.is_empty() {
        handle.spawn_background_task(
            "membership announcement",
            register_node_until_committed(core, join_candidate, disk),
        );
    }
    Ok(handle)
}

impl MembershipHandle {
    /// Starts the membership service, by bootstrapping a new cluster, joining one through the seed nodes, or
    /// resuming from disk.
    ///
    /// Returns as soon as the node has a replica ID. A node that bootstraps the cluster also waits until it
    /// is active. Resuming from disk does not need any other node.
    ///
    /// While this function runs, the caller must serve [`StartupService::service`] of `startup_service`,
    /// because nodes that start together ask each other whether a cluster exists. Afterward, the caller must
    /// immediately serve [`MembershipHandle::service`], because a joining node becomes active only once the
    /// leader reaches it.
    ///
    /// # Errors
    /// Fails if a setting is invalid, the disk belongs to another cluster or node, this node was removed, the
    /// cluster rejects the node, or the node cannot join within `join_timeout_ms`.
    pub async fn start(
        local: LocalNode,
        config: MembershipConfig,
        store: Arc<dyn Store>,
        env: Environment,
        channels: Arc<dyn PeerChannels>,
        startup_service: &StartupService,
    ) -> Result<Self, MembershipError> {
        start_membership_service(
            local,
            config,
            RecordInputs::default(),
            store,
            env,
            channels,
            startup_service,
        )
        .await
    }

    /// Spawns a task that must run until the membership shuts down.
    fn spawn_worker(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.membership_core.env.spawn.spawn_worker_until(name, &self.shutdown_token, task);
    }

    /// Spawns a background task that is canceled when the membership shuts down.
    pub(super) fn spawn_background_task(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let stopped = self.shutdown_token.clone().cancelled_owned();
        self.membership_core.env.spawn.spawn(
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
/// Normally, openraft picks a random election timeout once per process. This function picks the timeout
/// instead, using the node's own random number generator, so that simulated runs are reproducible. To vary
/// the timing between elections, the `election_backoff` module adds a random delay to each one.
fn build_raft_config(local: &LocalNode, config: &MembershipConfig, env: &Environment) -> openraft::Config {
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
    let members = std::collections::BTreeMap::from([(to_raft_id(core.local_replica_id), peer)]);
    match core.raft.initialize(members).await {
        // `NotAllowed` means that an earlier start already initialized Raft.
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
        Err(error) => return Err(stopped(error.to_string())),
    }
    let timeout_ms = core.config.join_timeout_ms;
    let mut view = core.membership_watch.clone();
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
