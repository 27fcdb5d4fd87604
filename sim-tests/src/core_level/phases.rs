//! The phases of a core-level run: chaos, heal, liveness and comparison.

use std::collections::BTreeMap;
use std::time::Duration;

use sojourn_node::coordinator::{Operation, ReadOptions, Target, WriteOptions};
use sojourn_node::directory::Policy;
use sojourn_node::engine::{Changes, Durability};
use sojourn_node::membership::ClusterState;
use sojourn_node::replication::Consistency;
use sojourn_node::session::{Partition, SecretHash, VersionVector};

use super::layout;
use super::node::Running;
use super::observe::held_partitions;
use super::operations::{Call, NAMESPACE, Request, Sessions, call, creation, run_clients, token as token_of};
use super::world::{Sim, World};
use crate::plan::{NodeId, SessionId};
use crate::record::{Happening, IdName, Phase};
use crate::run::RunError;

/// How long the cluster may take to start.
const UP_MS_MAX: u64 = 20_000;

/// How long to wait for in-flight requests at the end of the chaos phase.
const DRAIN_MS: u64 = 4_500;

/// How long clients may take after the heal to finish the requests that queued behind slow ones.
const LAST_CALLS_MS_MAX: u64 = 90_000;

const FRESH_TIMEOUT: Duration = Duration::from_secs(5);

/// The lifetime of a session that the liveness phase creates.
const LASTS_MS: u64 = 3_600_000;

/// Runs all phases in order, and then ends the run.
pub(super) async fn run(sim: &Sim) -> Result<(), RunError> {
    let (chaos_ms, converge_ms_max) = {
        let world = sim.lock();
        (world.plan.chaos_ms, world.plan.converge_ms_max)
    };
    wait_until(sim, UP_MS_MAX, World::is_linked).await;
    if !sim.lock().is_linked() {
        return Err(RunError("the cluster did not start".into()));
    }
    set_policy(sim).await?;
    {
        let mut world = sim.lock();
        world.record(Happening::Phase(Phase::Chaos));
        world.keep_observing();
        world.schedule_faults();
        run_clients(&mut world);
    }
    sleep_ms(chaos_ms).await;
    wait_until(sim, DRAIN_MS, |world| world.sessions.busy_clients == 0).await;
    sim.lock().heal();
    // A client sends its requests sequentially, so some may still be queued.
    wait_until(sim, LAST_CALLS_MS_MAX, |world| world.sessions.busy_clients == 0).await;
    let is_healed =
        |world: &mut World| world.is_converged() && world.unfenced().is_empty() && world.are_links_alive();
    wait_until(sim, converge_ms_max, is_healed).await;
    {
        let mut world = sim.lock();
        world.must_be_converged("after the heal");
        // Every removed or fenced node must have stopped serving by now.
        for node in world.unfenced() {
            world.record(Happening::FencingFailed { node });
        }
        world.record(Happening::Phase(Phase::Liveness));
    }
    fresh_calls(sim).await;
    wait_until(sim, converge_ms_max, |world| world.is_converged() && !world.is_lapsing()).await;
    {
        let mut world = sim.lock();
        world.must_be_converged("after new requests");
        world.comparing = true;
        world.record(Happening::Phase(Phase::Comparison));
    }
    // The first pass finds corrupt records on disk, which are repaired before the second pass.
    for _ in 0..2 {
        sim.lock().look_at_all();
        // Allow time for the probes that must read from disk.
        sleep_ms(1_000).await;
        wait_until(sim, converge_ms_max, World::is_converged).await;
    }
    let mut world = sim.lock();
    world.must_be_converged("after every session was read");
    if let Some((node, session)) = world.unread() {
        let detail = format!("{node} stores {session} but did not report it in the final comparison");
        world.record(Happening::Impossible { invariant: "I17", detail });
    }
    for node in world.up() {
        world.sample(node);
    }
    world.end();
    Ok(())
}

/// Sets the plan's session limit on every node, before any fault starts.
async fn set_policy(sim: &Sim) -> Result<(), RunError> {
    let Some(sessions_max) = sim.lock().plan.shape.sessions_max else { return Ok(()) };
    let coordinator =
        sim.lock().nodes.first().and_then(|machine| Some(machine.run.as_ref()?.coordinator.clone()));
    let coordinator = coordinator.ok_or_else(|| RunError("the first node is not running".into()))?;
    let policy = Policy { sessions_max: Some(sessions_max), ..Policy::default() };
    let timeout = Some(Duration::from_millis(UP_MS_MAX));
    let set = coordinator.admitted(timeout, |deadline| {
        let consistency = Some(Consistency::All);
        let options =
            WriteOptions { consistency, durability: Some(Durability::Synced), ..WriteOptions::default() };
        coordinator.set_policy(NAMESPACE, &policy, options, deadline)
    });
    set.await
        .map(drop)
        .map_err(|failure| RunError(format!("cannot set the session policy: {:?}", failure.reason())))
}

async fn sleep_ms(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}

/// Polls `condition` every 100 ms until it is true or `timeout_ms` has passed.
async fn wait_until(sim: &Sim, ms_max: u64, is_so: impl Fn(&mut World) -> bool) {
    for _ in 0..ms_max / 100 {
        if is_so(&mut sim.lock()) {
            return;
        }
        sleep_ms(100).await;
    }
}

/// Creates a session in each region, and reads it from every region with its causal token.
async fn fresh_calls(sim: &Sim) {
    let (me, regions, first) = {
        let world = sim.lock();
        (world.weak(), world.plan.shape.regions.len(), world.plan.operations.len())
    };
    let mut operation = first;
    for region in 0..regions {
        let session = SessionId(1_000_000 + u32::try_from(region).unwrap_or_default());
        let target = {
            let partition = sim.lock().sessions.partition(session);
            Target { key: Sessions::key(session), partition, shown: SecretHash::FIRST }
        };
        let fresh = |call| Request { target, call, revokes: None };
        let level = if region == 0 { Consistency::All } else { Consistency::LocalQuorum };
        let options = WriteOptions {
            consistency: Some(level),
            durability: Some(Durability::Synced),
            ..WriteOptions::default()
        };
        let create = fresh(creation(Changes::default(), LASTS_MS, options));
        let token = one_call(sim, operation, region, create).await.unwrap_or_default();
        operation += 1;
        for reader in 0..regions {
            let level = if reader == region { Consistency::LocalQuorum } else { Consistency::LocalOne };
            let causal_token = token_of(target.partition, &token);
            let options = ReadOptions { consistency: Some(level), causal_token, ..ReadOptions::default() };
            one_call(sim, operation, reader, fresh(Call::Session(Operation::Read(options)))).await;
            operation += 1;
        }
    }
    drop(me);
}

async fn one_call(sim: &Sim, operation: usize, region: usize, request: Request) -> Option<VersionVector> {
    let me = {
        let mut world = sim.lock();
        world.record(Happening::Invoked { operation, again: false, shows: IdName::First });
        world.weak()
    };
    let (_, answer, token) = call(&me, region, None, request, FRESH_TIMEOUT).await;
    sim.lock().record(Happening::Answered { operation, again: false, answer });
    token
}

impl World {
    /// Returns whether every node is running, has caught up, and has a link to every other node.
    fn is_linked(&mut self) -> bool {
        let others = self.nodes.len().saturating_sub(1);
        self.nodes.iter().all(|machine| {
            machine
                .run
                .as_ref()
                .is_some_and(|run| run.links.len() == others && run.shared.engine.is_current())
        })
    }

    /// Ends all faults, resets the clocks, and starts every node that is allowed to run.
    fn heal(&mut self) {
        self.record(Happening::Phase(Phase::Heal));
        self.end_faults();
        let nodes: Vec<NodeId> = self.nodes.iter().map(|machine| machine.id).collect();
        for node in nodes {
            let offset_ms = self.plan.shape.clock_offsets_ms.get(usize::from(node.0)).copied();
            let Some(machine) = self.machine(node) else { continue };
            machine.clock.set_offset_ms(offset_ms.unwrap_or_default());
            machine.clock.set_disturbed(false);
            let is_sick = machine.run.as_ref().is_some_and(|run| run.shared.engine.health().is_err());
            if is_sick {
                self.kill(node);
            }
            self.resume(node);
            let may_start = self.machine(node).is_some_and(|machine| {
                use crate::record::NodeState::{Down, Refused};
                matches!(machine.state, Down | Refused) && !machine.fenced
            });
            if may_start {
                self.start(node);
            }
        }
    }

    /// Samples every running node, and probes every planned session on it.
    fn look_at_all(&mut self) {
        for node in self.up() {
            self.sample(node);
            for session in 0..self.plan.shape.sessions {
                self.probe(node, SessionId(session));
            }
        }
    }

    fn is_converged(&mut self) -> bool {
        self.difference().is_none()
    }

    /// Returns whether every link has received a message recently.
    ///
    /// A link that lost its last messages looks open until its heartbeat timeout. Until then, a write with
    /// consistency `ALL` would get too few confirmations.
    fn are_links_alive(&self) -> bool {
        self.nodes.iter().filter_map(|machine| machine.run.as_ref()).all(|run| {
            let silence_max = 2 * Duration::from_millis(run.shared.config.heartbeat_ms);
            run.core.silence(run.shared.env.clock.monotonic()) <= silence_max
        })
    }

    /// Records a violation of I17 if the replicas have not converged. `when` is included in the message.
    fn must_be_converged(&mut self, when: &str) {
        if let Some(difference) = self.difference() {
            let detail = format!("replicas did not converge in time {when}: {difference}");
            self.record(Happening::Impossible { invariant: "I17", detail });
        }
    }

    fn is_lapsing(&self) -> bool {
        self.nodes.iter().filter_map(|machine| machine.run.as_ref()).any(|run| run.lapsing)
    }

    /// Returns a member to which the given node has no link, if there is one.
    fn not_linked(&self, state: &ClusterState, run: &Running) -> Option<NodeId> {
        let members = state.nodes.values().filter(|member| member.state != layout::GONE);
        let others = members.map(|member| member.replica).filter(|peer| *peer != run.shared.me.replica);
        others.filter(|peer| !run.links.contains_key(peer)).find_map(|peer| self.raft.machine_of(peer))
    }

    /// Describes the first reason why the cluster has not converged. Returns `None` if it has converged.
    fn difference(&mut self) -> Option<String> {
        let state = self.raft.committed();
        let membership = self.raft.view();
        if layout::is_changing(&membership) {
            return Some("the layout is still changing".into());
        }
        // For each partition, the first replica visited is the reference for all others.
        let mut firsts: BTreeMap<Partition, (NodeId, u128, VersionVector)> = BTreeMap::new();
        for member in state.nodes.values().filter(|member| member.state != layout::GONE) {
            let Some(node) = self.raft.machine_of(member.replica) else { continue };
            let Some(machine) = self.nodes.get(usize::from(node.0)) else { continue };
            let Some(run) = machine.run.as_ref().filter(|run| run.shared.me.replica == member.replica) else {
                return Some(format!("{node} does not run ({:?})", machine.state));
            };
            if run.shared.membership().epoch < state.epoch {
                return Some(format!("{node} does not know the newest membership"));
            }
            if let Some(peer) = self.not_linked(&state, run) {
                return Some(format!("{node} has no link to {peer}"));
            }
            if run.shared.engine.trusted_wall_ms().is_err() {
                return Some(format!("{node} does not trust its clock yet"));
            }
            if !run.shared.engine.is_current() {
                return Some(format!("{node} is still catching up"));
            }
            if !membership.takes_calls(member.replica) {
                return Some(format!("{node} is {:?}", member.state));
            }
            let engine = &run.shared.engine;
            for partition in held_partitions(&membership, member.replica, engine) {
                let (digest, vector) = (engine.digest(partition).digest, engine.vector(partition));
                if engine.seen(partition) != vector {
                    return Some(format!("{node} lacks entries below others in partition {}", partition.0));
                }
                let here = || (node, digest, vector.clone());
                let (first, held, known) = firsts.entry(partition).or_insert_with(here);
                if *held != digest {
                    return Some(format!("{first} and {node} differ in partition {}", partition.0));
                }
                if *known != vector {
                    let detail =
                        format!("{first} and {node} have different entries of partition {}", partition.0);
                    return Some(detail);
                }
            }
        }
        None
    }
}
