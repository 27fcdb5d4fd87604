//! The state of a core-level simulation, and the discrete-event loop that drives it.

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

use super::faults::Faults;
use super::links::Conn;
use super::membership::Raft;
use super::network::Network;
use super::node::Machine;
use super::observe::Observer;
use super::operations::Sessions;
use super::time::SimTime;
use crate::plan::{NodeId, Plan};
use crate::record::{Happening, Recorder};

/// A handle to the `World` that the simulation's tasks share.
pub(super) type Sim = Arc<Mutex<World>>;

type Act = Box<dyn FnOnce(&mut World) + Send>;

/// An action scheduled for a point in simulated time. `sequence` orders actions with the same time.
struct Due {
    at_us: u64,
    number: u64,
    act: Act,
}

impl PartialEq for Due {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for Due {}

impl PartialOrd for Due {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Due {
    /// Reverses the order, so that the max-heap pops the earliest action first.
    fn cmp(&self, other: &Self) -> Ordering {
        (other.at_us, other.number).cmp(&(self.at_us, self.number))
    }
}

/// The entire state of a core-level simulation: nodes, network, clients, faults and the event queue.
pub(super) struct World {
    pub(super) plan: Arc<Plan>,
    pub(super) time: SimTime,
    /// The source of the simulation's random choices, such as latencies and packet loss.
    pub(super) rng: StdRng,
    pub(super) network: Network,
    pub(super) nodes: Vec<Machine>,
    pub(super) conns: BTreeMap<u64, Conn>,
    pub(super) conns_opened: u64,
    /// The dialed peer and the dial time in microseconds, by connection ID.
    pub(super) dials: BTreeMap<u64, (sojourn_node::session::ReplicaId, u64)>,
    pub(super) raft: Raft,
    pub(super) sessions: Sessions,
    pub(super) faults: Faults,
    pub(super) observer: Observer,
    /// Whether the comparison phase has begun. Idle sessions no longer lapse then.
    pub(super) comparing: bool,
    /// Whether the run has ended, which stops the event loop.
    pub(super) over: bool,
    me: Weak<Mutex<World>>,
    recorder: Recorder,
    due: BinaryHeap<Due>,
    scheduled: u64,
    wake: Arc<Notify>,
}

impl World {
    /// Creates a world that has no nodes yet.
    pub(super) fn new(plan: &Plan, recorder: Recorder) -> Sim {
        let time = SimTime::start();
        let plan = Arc::new(plan.clone());
        Arc::new_cyclic(|me| {
            Mutex::new(Self {
                time,
                rng: StdRng::seed_from_u64(seed_of(&plan, "network")),
                network: Network::new(&plan),
                nodes: Vec::new(),
                conns: BTreeMap::new(),
                conns_opened: 0,
                dials: BTreeMap::new(),
                raft: Raft::default(),
                sessions: Sessions::new(&plan),
                faults: Faults::new(&plan),
                observer: Observer::default(),
                comparing: false,
                over: false,
                me: me.clone(),
                recorder,
                due: BinaryHeap::new(),
                scheduled: 0,
                wake: Arc::default(),
                plan,
            })
        })
    }

    pub(super) fn weak(&self) -> Weak<Mutex<World>> {
        self.me.clone()
    }

    pub(super) fn now_us(&self) -> u64 {
        self.time.now_us()
    }

    /// Records an event, and ends the run if an invariant is violated.
    pub(super) fn record(&mut self, happening: Happening) {
        if !self.recorder.record(self.time.now_us(), happening) {
            self.end();
        }
    }

    /// Adds `detail` to the trace hash, which is used to check that runs are deterministic.
    pub(super) fn trace(&mut self, detail: &impl Hash) {
        self.recorder.trace(self.time.now_us(), detail);
    }

    /// Ends the run and stops the event loop.
    pub(super) fn end(&mut self) {
        self.over = true;
        self.wake.notify_one();
    }

    /// Schedules `action` to run after `delay_us` microseconds.
    pub(super) fn after_us(&mut self, delay_us: u64, act: impl FnOnce(&mut World) + Send + 'static) {
        self.at_us(self.time.now_us() + delay_us, act);
    }

    /// Schedules `action` to run at the simulated time `at_us`.
    pub(super) fn at_us(&mut self, at_us: u64, act: impl FnOnce(&mut World) + Send + 'static) {
        self.scheduled += 1;
        // The event loop sleeps until the earliest action, so wake it if this action is earlier.
        if self.due.peek().is_none_or(|first| at_us < first.at_us) {
            self.wake.notify_one();
        }
        self.due.push(Due { at_us, number: self.scheduled, act: Box::new(act) });
    }

    /// Schedules `action` on a node after `delay_us` microseconds. The action is dropped if the process has
    /// stopped by then. A paused node runs it when it resumes.
    pub(super) fn after_us_at(
        &mut self,
        (node, life): (NodeId, u64),
        delay_us: u64,
        act: impl FnOnce(&mut World) + Send + 'static,
    ) {
        self.after_us(delay_us, move |world| {
            let Some(machine) = world.machine(node).filter(|machine| machine.life == life) else { return };
            if machine.paused {
                machine.deferred.push(Box::new(act));
            } else {
                act(world);
            }
        });
    }

    /// Polls `work` once immediately, continues it as a task of the node if it is pending, and passes its
    /// result to `on_done`.
    ///
    /// `work` must not lock the world, because the caller holds the lock during the first poll. `on_done` may
    /// use the world.
    pub(super) fn run_at<T: Send + 'static>(
        &mut self,
        (node, life): (NodeId, u64),
        work: impl Future<Output = T> + Send + 'static,
        done: impl FnOnce(&mut World, T) + Send + 'static,
    ) {
        let mut work = Box::pin(work);
        let first = work.as_mut().poll(&mut Context::from_waker(Waker::noop()));
        if let Poll::Ready(outcome) = first {
            return done(self, outcome);
        }
        let me = self.me.clone();
        let Some(machine) = self.machine(node).filter(|machine| machine.life == life) else { return };
        machine.tasks.start(Box::pin(async move {
            let outcome = work.await;
            if let Some(sim) = me.upgrade() {
                done(&mut sim.lock(), outcome);
            }
        }));
    }

    pub(super) fn machine(&mut self, node: NodeId) -> Option<&mut Machine> {
        self.nodes.get_mut(usize::from(node.0))
    }

    /// Runs all actions that are due. Returns the time of the next action, if there is one.
    fn act(&mut self) -> Option<u64> {
        // The runtime's clock is paused, so time cannot advance during this loop.
        let now_us = self.time.now_us();
        while !self.over
            && let Some(first) = self.due.peek()
        {
            if first.at_us > now_us {
                return Some(first.at_us);
            }
            if let Some(due) = self.due.pop() {
                (due.act)(self);
            }
        }
        None
    }

    /// Drops all nodes and pending actions. Returns the recorder and the elapsed simulated time in
    /// microseconds.
    pub(super) fn finish(&mut self, blank: Recorder) -> (Recorder, u64) {
        self.due.clear();
        self.nodes.clear();
        (std::mem::replace(&mut self.recorder, blank), self.time.now_us())
    }
}

/// Runs scheduled actions and advances simulated time until the run ends.
pub(super) async fn run(sim: &Sim) {
    let (time, wake) = {
        let world = sim.lock();
        (world.time, world.wake.clone())
    };
    loop {
        let next = sim.lock().act();
        if sim.lock().over {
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
            () = tokio::time::sleep_until(time.at(next_us)) => {}
        }
    }
}

/// Derives an independent seed for the purpose `label`, so that random draws for one purpose do not affect
/// another.
pub(super) fn seed_of(plan: &Plan, label: &str) -> u64 {
    xxh3_64_with_seed(label.as_bytes(), plan.seed)
}
