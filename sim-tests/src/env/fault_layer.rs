//! Injects network faults between hosts, in a layer below TLS and above the `turmoil` network simulator.
//!
//! `turmoil` can drop the messages between two hosts. This module adds what `turmoil` cannot do: holding back
//! messages in only one direction, resetting the connections between two hosts, and turning packet loss into
//! a retransmission delay.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_node::env::{Rng, SeedableRng, StdRng};
use tokio::sync::watch;

use crate::internal::recorder::SharedRecorder;

/// Identifies a host by the order in which it was added to the simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct HostId(pub(crate) u16);

/// The effect of a fault on the messages from one host to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkEffect {
    /// Messages are dropped. This variant only tracks the fault; the `turmoil` network simulator does the
    /// dropping.
    Drop,
    /// Messages are held back until the fault ends.
    HoldUntilFaultEnds,
    /// Messages have extra latency. This variant only tracks the fault; the `turmoil` network simulator adds
    /// the latency.
    Delay { extra_ms: u64 },
    /// The connections that the sender dials carry nothing until the fault ends. Those that the receiver dials work.
    BlockDialedConnections,
}

/// One direction between two hosts, as `(sender, receiver)`.
pub(crate) type DirectedLink = (HostId, HostId);

/// TCP's initial retransmission timeout. RFC 6298 specifies one second, but Linux uses 200 ms.
const RETRANSMIT_TIMEOUT: Duration = Duration::from_millis(200);

/// Tracks the network faults and connections between all hosts. Clones share the same state.
#[derive(Clone)]
pub(crate) struct NetworkFaultLayer {
    recorder: SharedRecorder,
    state: Arc<Mutex<FaultLayerState>>,
    fault_ended_sender: Arc<watch::Sender<()>>,
}

struct FaultLayerState {
    host_ids_by_address: BTreeMap<IpAddr, HostId>,
    /// For each link between two hosts, the effect of each active fault. The inner key is the fault's index
    /// in the plan.
    fault_effects_by_link: BTreeMap<DirectedLink, BTreeMap<usize, LinkEffect>>,
    /// The active packet loss fault: its index, and its loss rate in parts per thousand.
    packet_loss_fault: Option<(usize, u16)>,
    faults_with_observed_effect: BTreeSet<usize>,
    connections: BTreeMap<u64, Arc<ConnectionEnd>>,
    opened_connection_count: u64,
    rng: StdRng,
    /// The new port of each host whose address a fault has changed, by host name.
    changed_ports_by_host: BTreeMap<String, u16>,
}

/// Whether a host opened or accepted a connection.
#[derive(Clone, Copy)]
pub(super) enum ConnectionRole {
    Dialer,
    Listener,
}

/// One host's end of a TCP connection.
pub(super) struct ConnectionEnd {
    id: u64,
    local_host: HostId,
    peer_host: HostId,
    /// The direction in which the connection was opened.
    dialed_link: DirectedLink,
    is_reset: AtomicBool,
    wakers: Mutex<Vec<Waker>>,
}

impl NetworkFaultLayer {
    pub(crate) fn new(recorder: SharedRecorder, seed: u64) -> Self {
        let state = FaultLayerState {
            host_ids_by_address: BTreeMap::new(),
            fault_effects_by_link: BTreeMap::new(),
            packet_loss_fault: None,
            faults_with_observed_effect: BTreeSet::new(),
            connections: BTreeMap::new(),
            opened_connection_count: 0,
            rng: StdRng::seed_from_u64(seed),
            changed_ports_by_host: BTreeMap::new(),
        };
        Self {
            recorder,
            state: Arc::new(Mutex::new(state)),
            fault_ended_sender: Arc::new(watch::Sender::new(())),
        }
    }

    pub(crate) fn add_host(&self, address: IpAddr) -> HostId {
        let mut state = self.state.lock();
        let id = HostId(u16::try_from(state.host_ids_by_address.len()).unwrap_or(u16::MAX));
        state.host_ids_by_address.insert(address, id);
        id
    }

    /// Changes the port of the host called `name`. The host listens on the new port the next time it starts.
    pub(crate) fn change_host_port(&self, name: &str, port: u16) {
        self.state.lock().changed_ports_by_host.insert(name.to_owned(), port);
    }

    /// Returns `authority` (`host:port`) with the host's current port, which a fault may have changed.
    pub(crate) fn current_address(&self, authority: &str) -> String {
        let moved = authority.rsplit_once(':').and_then(|(host, _)| {
            let port = self.state.lock().changed_ports_by_host.get(host).copied()?;
            Some(format!("{host}:{port}"))
        });
        moved.unwrap_or_else(|| authority.to_owned())
    }

    /// Applies `effect` to `links` until the fault with index `fault` is cleared.
    pub(crate) fn add_link_effect(&self, fault: usize, links: &[DirectedLink], effect: LinkEffect) {
        let mut state = self.state.lock();
        for link in links {
            state.fault_effects_by_link.entry(*link).or_default().insert(fault, effect);
        }
    }

    /// Removes all effects of a fault, and wakes the tasks that it blocked.
    pub(crate) fn clear_fault(&self, fault: usize) {
        {
            let mut state = self.state.lock();
            state.fault_effects_by_link.retain(|_, effects| {
                effects.remove(&fault);
                !effects.is_empty()
            });
            state.packet_loss_fault = state.packet_loss_fault.filter(|(index, _)| *index != fault);
        }
        self.wake_blocked_tasks();
    }

    /// Starts packet loss on all links. `permille` is the loss rate in parts per thousand, and `fault` is the
    /// fault's index in the plan.
    pub(crate) fn set_packet_loss(&self, fault: usize, permille: u16) {
        self.state.lock().packet_loss_fault = Some((fault, permille));
    }

    /// Returns the links that currently drop all messages.
    pub(crate) fn links_dropping_messages(&self) -> BTreeSet<DirectedLink> {
        let state = self.state.lock();
        let drops = |effects: &BTreeMap<usize, LinkEffect>| {
            effects.values().any(|effect| *effect == LinkEffect::Drop)
        };
        state
            .fault_effects_by_link
            .iter()
            .filter(|(_, effects)| drops(effects))
            .map(|(link, _)| *link)
            .collect()
    }

    /// Returns the added latency of each delayed link, in milliseconds. Of overlapping delays, the longest applies.
    pub(crate) fn link_delays_ms(&self) -> BTreeMap<DirectedLink, u64> {
        let delay_ms = |effect: &LinkEffect| match effect {
            LinkEffect::Delay { extra_ms } => Some(*extra_ms),
            _ => None,
        };
        let state = self.state.lock();
        let links = state.fault_effects_by_link.iter();
        links
            .filter_map(|(link, effects)| Some((*link, effects.values().filter_map(delay_ms).max()?)))
            .collect()
    }

    /// Returns whether any fault affects messages to or from `host`.
    pub(crate) fn is_host_affected_by_fault(&self, host: HostId) -> bool {
        let state = self.state.lock();
        state.packet_loss_fault.is_some()
            || state.fault_effects_by_link.keys().any(|(from, to)| *from == host || *to == host)
    }

    /// Resets all connections between two hosts. Returns whether there were any.
    pub(crate) fn reset_connections(&self, a: HostId, b: HostId) -> bool {
        let connections: Vec<_> = self.state.lock().connections.values().cloned().collect();
        let between = |connection: &&Arc<ConnectionEnd>| {
            [(a, b), (b, a)].contains(&(connection.local_host, connection.peer_host))
        };
        let hit: Vec<_> = connections.iter().filter(between).collect();
        hit.iter().for_each(|connection| {
            connection.is_reset.store(true, Ordering::Relaxed);
            connection.wake_waiting_tasks();
        });
        !hit.is_empty()
    }

    /// Returns the indexes of the faults that have affected a message since the previous call.
    pub(crate) fn take_faults_with_observed_effect(&self) -> BTreeSet<usize> {
        std::mem::take(&mut self.state.lock().faults_with_observed_effect)
    }

    pub(super) fn register_connection(
        &self,
        local: SocketAddr,
        peer: SocketAddr,
        role: ConnectionRole,
    ) -> Arc<ConnectionEnd> {
        let mut state = self.state.lock();
        let host = |address: SocketAddr| {
            state.host_ids_by_address.get(&address.ip()).copied().unwrap_or(HostId(u16::MAX))
        };
        let local_host = host(local);
        let peer_host = host(peer);
        state.opened_connection_count += 1;
        let id = state.opened_connection_count;
        let connection = ConnectionEnd {
            id,
            local_host,
            peer_host,
            dialed_link: match role {
                ConnectionRole::Dialer => (local_host, peer_host),
                ConnectionRole::Listener => (peer_host, local_host),
            },
            is_reset: AtomicBool::new(false),
            wakers: Mutex::default(),
        };
        let connection = Arc::new(connection);
        state.connections.insert(id, connection.clone());
        drop(state);
        self.recorder.add_to_trace_hash(&("open", local_host, peer_host, id));
        connection
    }

    pub(super) fn unregister_connection(&self, connection: &ConnectionEnd) {
        self.state.lock().connections.remove(&connection.id);
    }

    /// Waits until no fault holds back messages between two hosts in either direction. This simulates a TCP
    /// handshake, which needs both directions.
    pub(super) async fn wait_until_unblocked(&self, local: IpAddr, peer: IpAddr) {
        let mut changes = self.fault_ended_sender.subscribe();
        let link = {
            let state = self.state.lock();
            let host = |address| state.host_ids_by_address.get(&address).copied().unwrap_or(HostId(u16::MAX));
            (host(local), host(peer))
        };
        loop {
            self.record_link_faults_had_effect(link);
            let is_blocked = self.has_effect(link, LinkEffect::HoldUntilFaultEnds)
                || self.has_effect((link.1, link.0), LinkEffect::HoldUntilFaultEnds)
                || self.has_effect(link, LinkEffect::BlockDialedConnections);
            if !is_blocked || changes.changed().await.is_err() {
                return;
            }
        }
    }

    pub(super) fn record_write(&self, connection: &ConnectionEnd, bytes: usize) {
        self.recorder.add_to_trace_hash(&("write", connection.id, bytes));
        self.record_link_faults_had_effect((connection.local_host, connection.peer_host));
    }

    /// Adds a socket read of `bytes` bytes to the simulation's trace hash, which is used to detect
    /// nondeterminism. Returns a retransmission delay if simulated packet loss hits this read.
    pub(super) fn record_read_and_simulate_packet_loss(
        &self,
        connection: &ConnectionEnd,
        bytes: usize,
    ) -> Option<Duration> {
        self.recorder.add_to_trace_hash(&("read", connection.id, bytes));
        let mut state = self.state.lock();
        let (fault, permille) = state.packet_loss_fault?;
        if state.rng.random_range(0..1_000) >= permille {
            return None;
        }
        state.faults_with_observed_effect.insert(fault);
        Some(RETRANSMIT_TIMEOUT)
    }

    pub(super) fn is_holding_back_messages_to(&self, connection: &ConnectionEnd) -> bool {
        self.has_effect((connection.peer_host, connection.local_host), LinkEffect::HoldUntilFaultEnds)
            || self.has_effect(connection.dialed_link, LinkEffect::BlockDialedConnections)
    }

    fn has_effect(&self, link: DirectedLink, wanted: LinkEffect) -> bool {
        let state = self.state.lock();
        state
            .fault_effects_by_link
            .get(&link)
            .is_some_and(|effects| effects.values().any(|effect| *effect == wanted))
    }

    /// Records that the faults that are active on `link` have affected a message. Called whenever a message
    /// is sent over the link.
    fn record_link_faults_had_effect(&self, link: DirectedLink) {
        let mut state = self.state.lock();
        let faults: Vec<usize> = state
            .fault_effects_by_link
            .get(&link)
            .map(|effects| effects.keys().copied().collect())
            .unwrap_or_default();
        state.faults_with_observed_effect.extend(faults);
    }

    fn wake_blocked_tasks(&self) {
        let connections: Vec<_> = self.state.lock().connections.values().cloned().collect();
        connections.iter().for_each(|connection| connection.wake_waiting_tasks());
        self.fault_ended_sender.send_replace(());
    }
}

impl ConnectionEnd {
    pub(super) fn is_reset(&self) -> bool {
        self.is_reset.load(Ordering::Relaxed)
    }

    /// Registers `task` to be woken when the connection is reset or a fault ends.
    pub(super) fn register_waker(&self, task: &Waker) {
        let mut wakers = self.wakers.lock();
        if !wakers.iter().any(|registered| registered.will_wake(task)) {
            wakers.push(task.clone());
        }
    }

    fn wake_waiting_tasks(&self) {
        self.wakers.lock().drain(..).for_each(Waker::wake);
    }
}
