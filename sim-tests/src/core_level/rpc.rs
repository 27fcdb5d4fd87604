//! Simulated RPCs between nodes, which fetch single records and transfer whole partitions.

use std::future::Future;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_node::env::Rng;
use sojourn_node::membership::MembershipChange;
use sojourn_node::replication::core::Event;
use sojourn_node::replication::{
    FetchScope, IncomingTransfer, OutgoingTransfer, PeerRecord, RECORDS_REPAIRED_PER_FETCH_MAX, Replica,
    authenticate_calling_node, build_caller_identity, compare_records_with_nearest_replica,
    decode_fetch_response, expire_idle_sessions, group_keys_by_partition,
    repair_incomplete_records_in_partition, repair_lost_or_incomplete_records, replicas_nearest_first,
    serve_fetch_request,
};
use sojourn_node::session::{Dot, Key, Partition, ReplicaId};
use tokio::sync::oneshot;

use super::SimulatedWorld;
use super::network::Reachability;
use super::node::{NodeContext, parse_node_address};
use crate::internal::plan::NodeId;

/// How long a node waits before it retries fetching its incomplete records from peers. A record is incomplete
/// if the node has only some of its writes. The wait restarts whenever another incomplete record appears.
const INCOMPLETE_RECORD_REPAIR_INTERVAL: Duration = Duration::from_secs(1);

type WeakWorld = Weak<Mutex<SimulatedWorld>>;

/// Waits until a message from one node arrives at another. The message is delayed for as long as a network
/// partition blocks it or the receiver is paused. Returns `None` if the run has ended.
async fn wait_for_message_delivery(weak_world: &WeakWorld, from: NodeId, to: NodeId) -> Option<()> {
    loop {
        let (is_deliverable, latency_us, unblocked) = {
            let sim = weak_world.upgrade()?;
            let mut world = sim.lock();
            let is_deliverable = match world.network.reachability(from, to) {
                Reachability::Reachable => !world.machine_mut(to)?.is_paused,
                Reachability::Blocked { fault_index, .. } => {
                    world.record_fault_had_effect(fault_index);
                    false
                }
            };
            (
                is_deliverable,
                world.sample_latency_us(from, to),
                world.network.delivery_unblocked_notify.clone(),
            )
        };
        if is_deliverable {
            tokio::time::sleep(Duration::from_micros(latency_us)).await;
            return Some(());
        }
        unblocked.notified().await;
    }
}

/// Makes an RPC by running `serve` on the node of `replica`. Returns `None` if that node is down, rejects the
/// caller or dies before it responds.
async fn call_peer<T: Send + 'static, Serve: Future<Output = Option<T>> + Send + 'static>(
    weak_world: &WeakWorld,
    context: &NodeContext,
    replica: ReplicaId,
    serve: impl FnOnce(Arc<NodeContext>) -> Serve + Send,
) -> Option<T> {
    let membership = context.membership();
    let node = membership.nodes.get(&replica)?;
    let to = parse_node_address(&node.address)?;
    let request = build_caller_identity(&membership, context.replica_identity);
    wait_for_message_delivery(weak_world, context.node_id, to).await?;
    let (send, receive) = oneshot::channel();
    {
        let sim = weak_world.upgrade()?;
        let mut world = sim.lock();
        let callee = world.machine_mut(to)?.running_process.as_ref()?.context.clone();
        authenticate_calling_node(
            &callee.membership(),
            callee.replica_identity.replica,
            Some(&request),
            &context.tls_identity,
        )
        .ok()?;
        let response_future = serve(callee.clone());
        // Run the handler as a task of the callee, so that it pauses and dies with that node.
        callee.env.spawn.spawn("call", Box::pin(async move { drop(send.send(response_future.await)) }));
    }
    let response = receive.await.ok()??;
    wait_for_message_delivery(weak_world, to, context.node_id).await?;
    Some(response)
}

/// Fetches the records of `keys` from `replica` with a simulated RPC. Returns `None` if the RPC fails or
/// times out.
pub(super) async fn fetch_records_from_replica(
    weak_world: &WeakWorld,
    context: &NodeContext,
    replica: ReplicaId,
    keys: Vec<Key>,
    wanted: FetchScope,
) -> Option<(u64, Vec<PeerRecord>)> {
    let bytes_max = 2 * context
        .replication_config
        .batch_bytes_max
        .max(context.replication_config.transfer_chunk_bytes_max);
    let timeout = Duration::from_millis(context.replication_config.fetch_timeout_ms);
    let requested_keys = keys.clone();
    let serve = move |callee: Arc<NodeContext>| async move {
        let engine = &callee.engine;
        serve_fetch_request(&**engine, &callee.membership, requested_keys, wanted, bytes_max).await.ok()
    };
    let response =
        tokio::time::timeout(timeout, call_peer(weak_world, context, replica, serve)).await.ok()??;
    decode_fetch_response(replica, &keys, response, |key| context.engine.partition_for_key(&key)).ok()
}

/// Copies a partition's records from the replica `from`. Returns the IDs (dots) of the writes that were
/// copied, or `None` if the transfer was interrupted.
async fn transfer_partition(
    weak_world: &WeakWorld,
    context: &NodeContext,
    from: ReplicaId,
    partition: Partition,
) -> Option<Vec<(Partition, Dot)>> {
    let mut incoming = IncomingTransfer::new(&*context.engine, partition);
    let mut request = incoming.build_sketch(context.env.rng.with(|rng| rng.random())).await.ok()?;
    let stall = Duration::from_millis(context.replication_config.transfer_stall_ms);
    // Each chunk is a separate RPC, so the sender's stream state is passed back and forth with the chunks.
    let mut outgoing = None;
    loop {
        let chunk_bytes_max = context.replication_config.transfer_chunk_bytes_max;
        let sender_state = outgoing.take();
        let symbols = request.take();
        let serve = move |callee: Arc<NodeContext>| async move {
            let replica: Arc<dyn Replica> = callee.engine.clone();
            let (generation, mut transfer) = match sender_state {
                Some((generation, transfer)) => (generation, transfer),
                None => {
                    (callee.process_generation, OutgoingTransfer::new(replica, partition, chunk_bytes_max))
                }
            };
            // A stream does not survive a restart of its sender.
            if generation != callee.process_generation {
                return None;
            }
            if let Some(symbols) = symbols {
                transfer.handle_reconcile_request(&symbols).ok()?;
            }
            let chunk = transfer.next_chunk().await.ok()??;
            Some((chunk, (generation, transfer)))
        };
        let response = tokio::time::timeout(stall, call_peer(weak_world, context, from, serve)).await;
        let Ok(Some((chunk, rest))) = response else { return None };
        outgoing = Some(rest);
        request = incoming.build_requested_sketch_symbols(&chunk);
        if let Some(delivered_writes) = incoming.merge_chunk(chunk).await.ok()? {
            return Some(delivered_writes);
        }
    }
}

impl SimulatedWorld {
    /// Starts copying the records of `partition` from the replica `from`. When the transfer ends, the node's
    /// replication state machine receives `Event::TransferEnded`.
    pub(super) fn start_partition_transfer(
        &mut self,
        process: (NodeId, u64),
        from: ReplicaId,
        partition: Partition,
    ) {
        let weak_world = self.weak_handle();
        let Some(running) = self.running_node(process) else { return };
        let context = running.context.clone();
        let spawn = context.env.spawn.clone();
        self.add_to_trace_hash(&("transfer", process, from, partition));
        spawn.spawn(
            "replication.transfer",
            Box::pin(async move {
                let brought = transfer_partition(&weak_world, &context, from, partition).await;
                let Some(sim) = weak_world.upgrade() else { return };
                sim.lock().handle_replication_event(process, Event::TransferEnded { partition, brought });
            }),
        );
    }

    /// Starts a background check that another replica has all records that this node stores in `partitions`.
    /// The node runs this check before it deletes partitions that have moved to other nodes.
    pub(super) fn start_comparing_records_with_peer(
        &mut self,
        process: (NodeId, u64),
        partitions: Vec<Partition>,
    ) {
        let weak_world = self.weak_handle();
        let Some(running) = self.running_node(process) else { return };
        let context = running.context.clone();
        let spawn = context.env.spawn.clone();
        spawn.spawn(
            "replication.compare_records",
            Box::pin(async move {
                let fetch_states = |replica, keys| {
                    fetch_records_from_replica(&weak_world, &context, replica, keys, FetchScope::State)
                };
                let engine = &*context.engine;
                let replica = context.replica_identity.replica;
                let compared = compare_records_with_nearest_replica(
                    engine,
                    &context.membership,
                    replica,
                    partitions,
                    fetch_states,
                )
                .await;
                let Some(sim) = weak_world.upgrade() else { return };
                sim.lock().handle_replication_event(process, Event::RecordsCompared(compared));
            }),
        );
    }

    /// Spawns the task that repairs incomplete records by fetching their full state from peers. A record is
    /// incomplete if the node has only some of its writes.
    pub(super) fn spawn_record_repair_task(&self, context: &Arc<NodeContext>) {
        let weak_world = self.weak_handle();
        let spawn = context.env.spawn.clone();
        let context = context.clone();
        spawn.spawn("replication.partials", Box::pin(repair_partly_replicated_records(weak_world, context)));
    }

    /// Spawns the task that expires idle sessions. It drops a session's content once all replicas agree that
    /// the idle timeout has passed.
    pub(super) fn spawn_idle_expiry_task(&self, context: &Arc<NodeContext>) {
        let weak_world = self.weak_handle();
        let spawn = context.env.spawn.clone();
        let context = context.clone();
        spawn.spawn("replication.lapse", Box::pin(run_idle_expiry_task(weak_world, context)));
    }

    pub(super) fn connected_peers(&mut self, process: (NodeId, u64)) -> Vec<ReplicaId> {
        self.running_node(process)
            .map(|running| running.links_by_peer.keys().copied().collect())
            .unwrap_or_default()
    }
}

async fn repair_partly_replicated_records(weak_world: WeakWorld, context: Arc<NodeContext>) {
    let mut partials = Replica::partial_keys(&*context.engine);
    loop {
        let keys = tokio::select! {
            biased;
            keys = partials.next() => keys,
            () = tokio::time::sleep(INCOMPLETE_RECORD_REPAIR_INTERVAL) => {
                let partitions = context.engine.config().partitions();
                partitions.flat_map(|partition| context.engine.feeds().list_incomplete_record_keys(partition, RECORDS_REPAIRED_PER_FETCH_MAX)).collect()
            }
        };
        for (partition, keys) in group_keys_by_partition(&context.membership, keys) {
            for keys in keys.chunks(RECORDS_REPAIRED_PER_FETCH_MAX) {
                fetch_full_records(&weak_world, &context, partition, keys.to_vec()).await;
                if weak_world.strong_count() == 0 {
                    return;
                }
            }
        }
    }
}

/// Drops the content of sessions whose idle timeout has expired on all replicas, as a real node does. Runs
/// until the simulation ends.
async fn run_idle_expiry_task(weak_world: WeakWorld, context: Arc<NodeContext>) {
    let mut idle = Replica::idle_keys(&*context.engine);
    let replica = context.replica_identity.replica;
    let timeout = Duration::from_millis(context.replication_config.fetch_timeout_ms);
    while weak_world.strong_count() > 0 {
        let keys = idle.next().await;
        if !try_set_is_expiring_idle_sessions(&weak_world, &context, true) {
            continue;
        }
        let candidate_count = keys.len();
        let fetch_heads =
            |peer, keys| fetch_records_from_replica(&weak_world, &context, peer, keys, FetchScope::Head);
        let lapsed_count =
            expire_idle_sessions(&*context.engine, &context.membership, replica, keys, timeout, fetch_heads)
                .await;
        try_set_is_expiring_idle_sessions(&weak_world, &context, false);
        let Some(sim) = weak_world.upgrade() else { return };
        sim.lock().add_to_trace_hash(&("lapsed", context.process_id(), candidate_count, lapsed_count));
    }
}

/// Records whether the node is currently expiring idle sessions, and returns `true` on success.
///
/// Returns `false` once the simulation has started its final comparison of the replicas. Expiry must not run
/// then, because it would change the data being compared.
fn try_set_is_expiring_idle_sessions(
    weak_world: &WeakWorld,
    context: &NodeContext,
    is_expiring: bool,
) -> bool {
    let Some(sim) = weak_world.upgrade() else { return false };
    let mut world = sim.lock();
    if world.has_replica_comparison_started {
        return false;
    }
    if let Some(running) = world.running_node(context.process_id()) {
        running.is_expiring_idle_sessions = is_expiring;
    }
    true
}

/// Fetches the full records of `keys` from the connected replicas, nearest first. Returns the keys that are
/// still missing and the replicas that responded.
async fn fetch_full_records(
    weak_world: &WeakWorld,
    context: &NodeContext,
    partition: Partition,
    keys: Vec<Key>,
) -> (Vec<Key>, Vec<ReplicaId>) {
    let connected =
        weak_world.upgrade().map(|sim| sim.lock().connected_peers(context.process_id())).unwrap_or_default();
    let mut replicas =
        replicas_nearest_first(&context.membership(), context.replica_identity.replica, partition);
    replicas.retain(|replica| connected.contains(replica));
    let fetch_states =
        |replica, keys| fetch_records_from_replica(weak_world, context, replica, keys, FetchScope::State);
    repair_lost_or_incomplete_records(&*context.engine, partition, keys, replicas, fetch_states).await
}

impl SimulatedWorld {
    /// Spawns a task that reports to the cluster (`Change::Synced`) that the node has the data of all
    /// partitions assigned to it in `layout_version`. Does nothing if such a report is already in progress.
    pub(super) fn spawn_task_to_report_sync_complete(
        &mut self,
        process: (NodeId, u64),
        layout_version: u64,
        partitions: Vec<Partition>,
    ) {
        let weak_world = self.weak_handle();
        let Some(running) = self.running_node(process) else { return };
        if std::mem::replace(&mut running.is_reporting_partitions_synced, true) {
            return;
        }
        let context = running.context.clone();
        let spawn = context.env.spawn.clone();
        spawn.spawn(
            "replication.sync",
            Box::pin(async move {
                let reported =
                    repair_and_report_partitions_synced(&weak_world, &context, layout_version, &partitions)
                        .await;
                let Some(sim) = weak_world.upgrade() else { return };
                let mut world = sim.lock();
                world.add_to_trace_hash(&("synced", process, layout_version, reported.is_some()));
                if let Some(running) = world.running_node(process) {
                    running.is_reporting_partitions_synced = false;
                }
            }),
        );
    }
}

/// Finishes copying `partitions` to this node. Fetches the full state of each record that still lacks some
/// writes, and persists it. Then reports to the cluster that the copy is complete (`Change::Synced`). Returns
/// `None` if any step fails.
async fn repair_and_report_partitions_synced(
    weak_world: &WeakWorld,
    context: &NodeContext,
    layout_version: u64,
    partitions: &[Partition],
) -> Option<()> {
    let replica = context.replica_identity.replica;
    for partition in partitions {
        let complete = |keys| fetch_full_records(weak_world, context, *partition, keys);
        repair_incomplete_records_in_partition(
            &*context.engine,
            &context.membership(),
            replica,
            *partition,
            complete,
        )
        .await
        .ok()?;
    }
    Replica::persist(&*context.engine).await.ok()?;
    let change = MembershipChange::Synced { replica, layout_version };
    let outcome = weak_world.upgrade()?.lock().propose_membership_change(Some(context.node_id), change);
    outcome.await.ok().map(drop)
}
