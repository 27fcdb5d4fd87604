//! The core level of the simulator: runs the storage engine and the pure logic of many nodes in one thread,
//! on a discrete-event network.
//!
//! Each node has a real engine, whose workers use a simulated disk and clock. The replication state machine
//! (`Core`), the batch codecs, the peer authentication checks, the layout and `ClusterState::apply` are also
//! production code. The simulator executes their effects as a real node does, but sends messages over
//! [`links`] instead of gRPC. A single committed log replaces Raft ([`membership`]).

mod clock;
mod coordinator;
mod environment;
mod faults;
mod freshness;
mod layout;
mod links;
mod membership;
mod network;
mod node;
mod observe;
mod operations;
mod phases;
mod receipts;
mod replication;
mod rpc;
mod simulation;
mod startup;
mod tasks;
#[cfg(test)]
mod tests;
mod time;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BinaryHeap};
use std::future::Future;
use std::hash::Hash;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use sojourn_node::env::{SeedableRng, StdRng};
use tokio::sync::Notify;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::faults::FaultTracker;
use self::links::LinkConnection;
use self::membership::SimRaft;
use self::network::NetworkModel;
use self::node::SimMachine;
use self::observe::NodeStateObserver;
use self::operations::ClientSessionTracker;
pub(crate) use self::simulation::run;
use self::time::SimTime;
use crate::internal::plan::{NodeId, Plan};
use crate::internal::record::RunEvent;
use crate::internal::recorder::Recorder;

/// A handle to the `SimulatedWorld` that the simulation's tasks share.
type SharedWorld = Arc<Mutex<SimulatedWorld>>;

type SimulationCallback = Box<dyn FnOnce(&mut SimulatedWorld) + Send>;

/// An action scheduled for a point in simulated time. Actions with the same time run in the order in which
/// they were scheduled.
struct ScheduledAction {
    due_at_us: u64,
    sequence_number: u64,
    action: SimulationCallback,
}

impl PartialEq for ScheduledAction {
    fn eq(&self, other: &Self) -> bool {
        self.sequence_number == other.sequence_number
    }
}

impl Eq for ScheduledAction {}

impl PartialOrd for ScheduledAction {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ScheduledAction {
    /// Reverses the order, so that the max-heap pops the earliest action first.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.due_at_us, other.sequence_number).cmp(&(self.due_at_us, self.sequence_number))
    }
}

/// The entire state of a simulation of the nodes' core logic: nodes, network, clients, faults and the event
/// queue.
struct SimulatedWorld {
    plan: Arc<Plan>,
    true_time: SimTime,
    /// The source of the simulation's random choices, such as latencies and packet loss.
    rng: StdRng,
    network: NetworkModel,
    machines: Vec<SimMachine>,
    connections: BTreeMap<u64, LinkConnection>,
    opened_connection_count: u64,
    /// For each connection ID, the peer that was dialed and the time of the dial in microseconds.
    dialed_peer_and_time_by_connection: BTreeMap<u64, (sojourn_node::session::ReplicaId, u64)>,
    raft: SimRaft,
    client_sessions: ClientSessionTracker,
    fault_tracker: FaultTracker,
    node_state_observer: NodeStateObserver,
    /// Whether the end-of-run check that replicas are identical has begun. From then on, nodes stop expiring
    /// idle sessions, so that their records do not change.
    has_replica_comparison_started: bool,
    /// Whether the run has ended, which stops the event loop.
    has_run_ended: bool,
    weak_self: Weak<Mutex<SimulatedWorld>>,
    recorder: Recorder,
    event_queue: BinaryHeap<ScheduledAction>,
    last_action_sequence_number: u64,
    event_loop_wakeup: Arc<Notify>,
}

impl SimulatedWorld {
    /// Creates the shared state of a simulation. The simulated cluster has no nodes yet.
    fn new(plan: &Plan, recorder: Recorder) -> SharedWorld {
        let true_time = SimTime::start();
        let plan = Arc::new(plan.clone());
        Arc::new_cyclic(|me| {
            Mutex::new(Self {
                true_time,
                rng: StdRng::seed_from_u64(derive_seed(&plan, "network")),
                network: NetworkModel::new(&plan),
                machines: Vec::new(),
                connections: BTreeMap::new(),
                opened_connection_count: 0,
                dialed_peer_and_time_by_connection: BTreeMap::new(),
                raft: SimRaft::default(),
                client_sessions: ClientSessionTracker::new(&plan),
                fault_tracker: FaultTracker::new(&plan),
                node_state_observer: NodeStateObserver::default(),
                has_replica_comparison_started: false,
                has_run_ended: false,
                weak_self: me.clone(),
                recorder,
                event_queue: BinaryHeap::new(),
                last_action_sequence_number: 0,
                event_loop_wakeup: Arc::default(),
                plan,
            })
        })
    }

    fn weak_handle(&self) -> Weak<Mutex<SimulatedWorld>> {
        self.weak_self.clone()
    }

    fn now_us(&self) -> u64 {
        self.true_time.now_us()
    }

    /// Records an event, and ends the run if an invariant is violated.
    fn record_event(&mut self, event: RunEvent) {
        if !self.recorder.record(self.true_time.now_us(), event) {
            self.end_run();
        }
    }

    /// Mixes `detail` into the run's trace hash. Two runs of the same plan must produce the same hash, which
    /// shows that the simulation is deterministic.
    fn add_to_trace_hash(&mut self, detail: &impl Hash) {
        self.recorder.add_to_trace_hash(self.true_time.now_us(), detail);
    }

    /// Ends the run and stops the event loop.
    fn end_run(&mut self) {
        self.has_run_ended = true;
        self.event_loop_wakeup.notify_one();
    }

    /// Schedules `action` to run after `delay_us` microseconds.
    fn schedule_after_us(
        &mut self,
        delay_us: u64,
        action: impl FnOnce(&mut SimulatedWorld) + Send + 'static,
    ) {
        self.schedule_at_us(self.true_time.now_us() + delay_us, action);
    }

    /// Schedules an action to run at the simulated time `due_at_us`, in microseconds since the start of the
    /// run.
    fn schedule_at_us(&mut self, due_at_us: u64, act: impl FnOnce(&mut SimulatedWorld) + Send + 'static) {
        self.last_action_sequence_number += 1;
        // The event loop sleeps until the earliest action, so wake it if this action is earlier.
        if self.event_queue.peek().is_none_or(|first| due_at_us < first.due_at_us) {
            self.event_loop_wakeup.notify_one();
        }
        self.event_queue.push(ScheduledAction {
            due_at_us,
            sequence_number: self.last_action_sequence_number,
            action: Box::new(act),
        });
    }

    /// Schedules `action` on a node after `delay_us` microseconds. The action is dropped if the process has
    /// stopped by then. A paused node runs it when it resumes.
    fn schedule_on_node(
        &mut self,
        (node, generation): (NodeId, u64),
        delay_us: u64,
        action: impl FnOnce(&mut SimulatedWorld) + Send + 'static,
    ) {
        self.schedule_after_us(delay_us, move |world| {
            let Some(machine) =
                world.machine_mut(node).filter(|machine| machine.process_generation == generation)
            else {
                return;
            };
            if machine.is_paused {
                machine.actions_awaiting_resume.push(Box::new(action));
            } else {
                action(world);
            }
        });
    }

    /// Runs `work` as a task of `node`, and passes its result to `on_done`. The first poll of `work` happens
    /// immediately, inside this call.
    ///
    /// `work` must not lock the `SimulatedWorld`, because the caller holds that lock during the first poll. `on_done`
    /// may use the `SimulatedWorld`.
    fn run_on_node<T: Send + 'static>(
        &mut self,
        (node, generation): (NodeId, u64),
        work: impl Future<Output = T> + Send + 'static,
        on_done: impl FnOnce(&mut SimulatedWorld, T) + Send + 'static,
    ) {
        let mut work = Box::pin(work);
        let first = work.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        if let Poll::Ready(outcome) = first {
            return on_done(self, outcome);
        }
        let weak_world = self.weak_self.clone();
        let Some(machine) = self.machine_mut(node).filter(|machine| machine.process_generation == generation)
        else {
            return;
        };
        machine.tasks.spawn_task(Box::pin(async move {
            let outcome = work.await;
            if let Some(sim) = weak_world.upgrade() {
                on_done(&mut sim.lock(), outcome);
            }
        }));
    }

    fn machine_mut(&mut self, node: NodeId) -> Option<&mut SimMachine> {
        self.machines.get_mut(usize::from(node.0))
    }

    /// Runs all actions that are due. Returns the time of the next action, if there is one.
    fn run_due_actions(&mut self) -> Option<u64> {
        // The runtime's clock is paused, so time cannot advance during this loop.
        let now_us = self.true_time.now_us();
        while !self.has_run_ended
            && let Some(first) = self.event_queue.peek()
        {
            if first.due_at_us > now_us {
                return Some(first.due_at_us);
            }
            if let Some(scheduled) = self.event_queue.pop() {
                (scheduled.action)(self);
            }
        }
        None
    }

    /// Drops all nodes and pending actions at the end of a simulation. Returns the event recorder and the
    /// elapsed simulated time in microseconds. `placeholder` is left in the recorder's place.
    fn tear_down(&mut self, placeholder: Recorder) -> (Recorder, u64) {
        self.event_queue.clear();
        self.machines.clear();
        (std::mem::replace(&mut self.recorder, placeholder), self.true_time.now_us())
    }
}

/// Runs scheduled actions and advances simulated time until the run ends.
async fn run_event_loop(sim: &SharedWorld) {
    let (time, wake) = {
        let world = sim.lock();
        (world.true_time, world.event_loop_wakeup.clone())
    };
    loop {
        let next = sim.lock().run_due_actions();
        if sim.lock().has_run_ended {
            return;
        }
        let Some(next_us) = next else {
            wake.notified().await;
            continue;
        };
        // The paused clock advances only when all tasks are idle. So all consequences of one action have
        // completed before a later action runs.
        tokio::select! {
            biased;
            () = wake.notified() => {}
            () = tokio::time::sleep_until(time.instant_at(next_us)) => {}
        }
    }
}

/// Derives a random seed from the run's seed and `label`. Each component uses its own label, so that the
/// components draw independent random numbers.
fn derive_seed(plan: &Plan, label: &str) -> u64 {
    xxh3_64_with_seed(label.as_bytes(), plan.seed)
}
