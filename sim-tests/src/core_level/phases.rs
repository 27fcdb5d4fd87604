//! The phases of a core-level run: chaos, heal, liveness and comparison.

use std::collections::BTreeMap;
use std::time::Duration;

use sojourn_node::coordinator::{ReadOptions, RequestedSession, SessionOperation, WriteOptions};
use sojourn_node::directory::NamespacePolicy;
use sojourn_node::engine::{Changes, Durability};
use sojourn_node::membership::ClusterState;
use sojourn_node::replication::Consistency;
use sojourn_node::session::{Partition, SessionIdSecretHash, VersionVector};

use super::node::RunningNode;
use super::observe::served_partitions;
use super::operations::{
    ClientRequest, ClientSessionTracker, NAMESPACE, RequestKind, build_create_request, encode_causal_token,
    send_request, spawn_clients,
};
use super::{SharedWorld, SimulatedWorld, layout};
use crate::internal::plan::{NodeId, SessionId};
use crate::internal::record::{RecordedSimulationPhase, RunEvent, SessionIdVersion};
use crate::run_error::SimulationAborted;

/// How long the cluster may take to start.
const STARTUP_TIMEOUT_MS: u64 = 20_000;

/// How long the simulator waits for clients to finish their requests before it ends all faults, in
/// milliseconds.
const REQUEST_DRAIN_TIMEOUT_MS: u64 = 4_500;

/// How long clients may take to finish their queued requests after all faults have ended, in milliseconds.
const CLIENT_FINISH_TIMEOUT_MS: u64 = 90_000;

const LIVENESS_CHECK_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The TTL of the sessions that are created after the faults have ended, to check that the cluster serves
/// requests again.
const LIVENESS_CHECK_SESSION_TTL_MS: u64 = 3_600_000;

/// Runs a whole simulation: injects faults, waits for recovery, checks that new requests succeed, and
/// compares the replicas. Then ends the run.
pub(super) async fn run_all_phases(sim: &SharedWorld) -> Result<(), SimulationAborted> {
    let (chaos_ms, converge_ms_max) = {
        let world = sim.lock();
        (world.plan.chaos_duration_ms, world.plan.converge_ms_max)
    };
    wait_until(sim, STARTUP_TIMEOUT_MS, SimulatedWorld::is_fully_connected).await;
    if !sim.lock().is_fully_connected() {
        return Err(SimulationAborted("the cluster did not start".into()));
    }
    set_session_limit_policy(sim).await?;
    {
        let mut world = sim.lock();
        world.record_event(RunEvent::PhaseStarted(RecordedSimulationPhase::Chaos));
        world.observe_all_nodes();
        world.schedule_faults();
        spawn_clients(&mut world);
    }
    sleep_ms(chaos_ms).await;
    wait_until(sim, REQUEST_DRAIN_TIMEOUT_MS, |world| world.client_sessions.running_client_count == 0).await;
    sim.lock().heal_cluster();
    // A client sends its requests sequentially, so some may still be queued.
    wait_until(sim, CLIENT_FINISH_TIMEOUT_MS, |world| world.client_sessions.running_client_count == 0).await;
    let is_healed = |world: &mut SimulatedWorld| {
        world.is_converged()
            && world.find_nodes_violating_fencing().is_empty()
            && world.is_every_link_recently_active()
    };
    wait_until(sim, converge_ms_max, is_healed).await;
    {
        let mut world = sim.lock();
        world.check_convergence("after the heal");
        // Every removed or fenced node must have stopped serving by now.
        for node in world.find_nodes_violating_fencing() {
            world.record_event(RunEvent::IllegitimateNodeAccepted { node });
        }
        world.record_event(RunEvent::PhaseStarted(RecordedSimulationPhase::LivenessCheck));
    }
    send_liveness_requests(sim).await;
    wait_until(sim, converge_ms_max, |world| {
        world.is_converged() && !world.is_any_node_expiring_idle_sessions()
    })
    .await;
    {
        let mut world = sim.lock();
        world.check_convergence("after new requests");
        world.has_replica_comparison_started = true;
        world.record_event(RunEvent::PhaseStarted(RecordedSimulationPhase::ReplicaComparison));
    }
    // The first pass finds corrupt records on disk, which are repaired before the second pass.
    for _ in 0..2 {
        sim.lock().read_all_sessions_on_all_nodes();
        // Allow time for the probes that must read from disk.
        sleep_ms(1_000).await;
        wait_until(sim, converge_ms_max, SimulatedWorld::is_converged).await;
    }
    let mut world = sim.lock();
    world.check_convergence("after every session was read");
    if let Some((node, session)) = world.find_pending_end_of_run_read() {
        let detail = format!("{node} stores {session} but did not report it in the final comparison");
        world.record_event(RunEvent::ViolationDetected { invariant: "I17", detail });
    }
    for node in world.running_node_ids() {
        world.record_node_status(node);
    }
    world.end_run();
    Ok(())
}

/// Sets the limit on sessions per principal, if the simulation plan has such a limit. Waits until every node
/// has applied the limit.
async fn set_session_limit_policy(sim: &SharedWorld) -> Result<(), SimulationAborted> {
    let Some(sessions_max) = sim.lock().plan.shape.sessions_per_principal_max else { return Ok(()) };
    let coordinator = sim
        .lock()
        .machines
        .first()
        .and_then(|machine| Some(machine.running_process.as_ref()?.coordinator.clone()));
    let coordinator = coordinator.ok_or_else(|| SimulationAborted("the first node is not running".into()))?;
    let policy = NamespacePolicy { sessions_max: Some(sessions_max), ..NamespacePolicy::default() };
    let timeout = Some(Duration::from_millis(STARTUP_TIMEOUT_MS));
    let set = coordinator.run_with_in_flight_slot(timeout, |deadline| {
        let consistency = Some(Consistency::All);
        let options =
            WriteOptions { consistency, durability: Some(Durability::Synced), ..WriteOptions::default() };
        coordinator.policies().set_policy(NAMESPACE, &policy, options, deadline)
    });
    set.await.map(drop).map_err(|failure| {
        SimulationAborted(format!("cannot set the session policy: {:?}", failure.reason()))
    })
}

async fn sleep_ms(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

/// Polls `condition` every 100 ms until it is true or `timeout_ms` has passed.
async fn wait_until(sim: &SharedWorld, timeout_ms: u64, condition: impl Fn(&mut SimulatedWorld) -> bool) {
    for _ in 0..timeout_ms / 100 {
        if condition(&mut sim.lock()) {
            return;
        }
        sleep_ms(100).await;
    }
}

/// Creates a session in each region, and reads it from every region with its causal token.
async fn send_liveness_requests(sim: &SharedWorld) {
    let (weak_world, regions, first) = {
        let world = sim.lock();
        (world.weak_handle(), world.plan.shape.regions.len(), world.plan.operations.len())
    };
    let mut operation = first;
    for region in 0..regions {
        let session = SessionId(1_000_000 + u32::try_from(region).unwrap_or_default());
        let target_session = {
            let partition = sim.lock().client_sessions.partition_of_session(session);
            RequestedSession {
                key: ClientSessionTracker::session_key(session),
                partition,
                shown: SessionIdSecretHash::FOR_UNROTATED_ID,
            }
        };
        let build_request = |kind| ClientRequest { target_session, kind, planned_session: None };
        let level = if region == 0 { Consistency::All } else { Consistency::LocalQuorum };
        let options = WriteOptions {
            consistency: Some(level),
            durability: Some(Durability::Synced),
            ..WriteOptions::default()
        };
        let create =
            build_request(build_create_request(Changes::default(), LIVENESS_CHECK_SESSION_TTL_MS, options));
        let token = send_and_record_request(sim, operation, region, create).await.unwrap_or_default();
        operation += 1;
        for reader in 0..regions {
            let level = if reader == region { Consistency::LocalQuorum } else { Consistency::LocalOne };
            let causal_token = encode_causal_token(target_session.partition, &token);
            let options = ReadOptions { consistency: Some(level), causal_token, ..ReadOptions::default() };
            send_and_record_request(
                sim,
                operation,
                reader,
                build_request(RequestKind::SessionOperation(SessionOperation::Read(options))),
            )
            .await;
            operation += 1;
        }
    }
    drop(weak_world);
}

async fn send_and_record_request(
    sim: &SharedWorld,
    operation_index: usize,
    region: usize,
    request: ClientRequest,
) -> Option<VersionVector> {
    let weak_world = {
        let mut world = sim.lock();
        world.record_event(RunEvent::RequestSent {
            operation_index,
            is_retry: false,
            presented_id: SessionIdVersion::Original,
        });
        world.weak_handle()
    };
    let (_, result, token) =
        send_request(&weak_world, region, None, request, LIVENESS_CHECK_REQUEST_TIMEOUT).await;
    sim.lock().record_event(RunEvent::RequestCompleted { operation_index, is_retry: false, result });
    token
}

impl SimulatedWorld {
    /// Returns whether every node is running, has caught up, and has a link to every other node.
    fn is_fully_connected(&mut self) -> bool {
        let others = self.machines.len().saturating_sub(1);
        self.machines.iter().all(|machine| {
            machine.running_process.as_ref().is_some_and(|running| {
                running.links_by_peer.len() == others && running.context.engine.monitor().is_caught_up()
            })
        })
    }

    /// Ends all faults, resets the clocks, and starts every node that is allowed to run.
    fn heal_cluster(&mut self) {
        self.record_event(RunEvent::PhaseStarted(RecordedSimulationPhase::Heal));
        self.end_all_faults();
        let nodes: Vec<NodeId> = self.machines.iter().map(|machine| machine.id).collect();
        for node in nodes {
            let offset_ms = self.plan.shape.clock_offsets_ms.get(usize::from(node.0)).copied();
            let Some(machine) = self.machine_mut(node) else { continue };
            machine.clock.set_offset_ms(offset_ms.unwrap_or_default());
            machine.clock.set_fault_active(false);
            let is_unhealthy = machine
                .running_process
                .as_ref()
                .is_some_and(|running| running.context.engine.monitor().check_writable().is_err());
            if is_unhealthy {
                self.kill_process(node);
            }
            self.resume_node(node);
            let may_start = self.machine_mut(node).is_some_and(|machine| {
                use crate::internal::record::NodeState::{Down, Exited};
                matches!(machine.state, Down | Exited) && !machine.should_cluster_reject_node
            });
            if may_start {
                self.start_node(node);
            }
        }
    }

    /// Reads every session of the workload from every running node, and records the results and each node's
    /// status for the invariant checks.
    fn read_all_sessions_on_all_nodes(&mut self) {
        for node in self.running_node_ids() {
            self.record_node_status(node);
            for session in 0..self.plan.shape.session_count {
                self.record_session_state_on_node(node, SessionId(session));
            }
        }
    }

    fn is_converged(&mut self) -> bool {
        self.describe_divergence().is_none()
    }

    /// Returns whether every replication link has received a message within the last two heartbeat intervals.
    ///
    /// This detects broken links, which still look open until their heartbeat timeout. Until then, a write
    /// with consistency `ALL` would fail.
    fn is_every_link_recently_active(&self) -> bool {
        self.machines.iter().filter_map(|machine| machine.running_process.as_ref()).all(|running| {
            let silence_max = 2 * Duration::from_millis(running.context.replication_config.heartbeat_ms);
            running.replication_core.longest_link_silence(running.context.env.clock.monotonic())
                <= silence_max
        })
    }

    /// Records a violation of the liveness invariant (I17) if the replicas have not converged. `when` names
    /// the point in the run, for the violation's message.
    fn check_convergence(&mut self, when: &str) {
        if let Some(difference) = self.describe_divergence() {
            let detail = format!("replicas did not converge in time {when}: {difference}");
            self.record_event(RunEvent::ViolationDetected { invariant: "I17", detail });
        }
    }

    fn is_any_node_expiring_idle_sessions(&self) -> bool {
        self.machines
            .iter()
            .filter_map(|machine| machine.running_process.as_ref())
            .any(|running| running.is_expiring_idle_sessions)
    }

    /// Returns a cluster member that has no replication connection to the given running node, or `None` if
    /// all are connected.
    fn find_disconnected_peer(&self, state: &ClusterState, running: &RunningNode) -> Option<NodeId> {
        let members = state.nodes.values().filter(|member| member.state != layout::MEMBER_STATE_REMOVED);
        let others = members
            .map(|member| member.replica)
            .filter(|peer| *peer != running.context.replica_identity.replica);
        others
            .filter(|peer| !running.links_by_peer.contains_key(peer))
            .find_map(|peer| self.raft.node_of_replica(peer))
    }

    /// Describes the first reason why the cluster has not converged. Returns `None` if it has converged.
    fn describe_divergence(&mut self) -> Option<String> {
        let state = self.raft.committed_state();
        let membership = self.raft.committed_membership();
        if layout::is_rebalancing(&membership) {
            return Some("the layout is still changing".into());
        }
        // For each partition, the first replica visited is the reference for all others.
        let mut references: BTreeMap<Partition, (NodeId, u128, VersionVector)> = BTreeMap::new();
        for member in state.nodes.values().filter(|member| member.state != layout::MEMBER_STATE_REMOVED) {
            let Some(node) = self.raft.node_of_replica(member.replica) else { continue };
            let Some(machine) = self.machines.get(usize::from(node.0)) else { continue };
            let Some(running) = machine
                .running_process
                .as_ref()
                .filter(|running| running.context.replica_identity.replica == member.replica)
            else {
                return Some(format!("{node} does not run ({:?})", machine.state));
            };
            if running.context.membership().epoch < state.epoch {
                return Some(format!("{node} does not know the newest membership"));
            }
            if let Some(peer) = self.find_disconnected_peer(&state, running) {
                return Some(format!("{node} has no link to {peer}"));
            }
            if running.context.engine.trusted_wall_ms().is_err() {
                return Some(format!("{node} does not trust its clock yet"));
            }
            if !running.context.engine.monitor().is_caught_up() {
                return Some(format!("{node} is still catching up"));
            }
            if !membership.serves_traffic(member.replica) {
                return Some(format!("{node} is {:?}", member.state));
            }
            let engine = &running.context.engine;
            for partition in served_partitions(&membership, member.replica, engine) {
                let digest = engine.digest(partition).digest;
                let vector = engine.version_vector_for_peers(partition);
                if engine.highest_received_seqs(partition) != vector {
                    return Some(format!("{node} lacks entries below others in partition {}", partition.0));
                }
                let this_replica = || (node, digest, vector.clone());
                let (first, first_digest, first_vector) =
                    references.entry(partition).or_insert_with(this_replica);
                if *first_digest != digest {
                    return Some(format!("{first} and {node} differ in partition {}", partition.0));
                }
                if *first_vector != vector {
                    let detail =
                        format!("{first} and {node} have different entries of partition {}", partition.0);
                    return Some(detail);
                }
            }
        }
        None
    }
}
