//! Periodically records every node's status (a sample) and its state of each session (a probe), so that the
//! invariants can be checked.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use sojourn_node::coordinator::{DenialReason, RequestedSession, ResumableRequestState};
use sojourn_node::engine::Engine;
use sojourn_node::membership::Membership;
use sojourn_node::session::{DecodeLimits, Key, Partition, SessionIdSecretHash, SessionView};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

use super::faults::FORGED_ENTRY_MARKER_ATTRIBUTE;
use super::node::SimMachine;
use super::operations::{ClientSessionTracker, to_observed_state};
use super::{SimulatedWorld, layout};
use crate::internal::plan::{NodeId, SessionId};
use crate::internal::record::{LOST_RECORD_SENTINEL_HASH, NodeSample, ObservedSessionState, RunEvent};

const OBSERVATION_INTERVAL_US: u64 = 500_000;

/// The simulator inspects each node periodically, and reads a different subset of its sessions in each round.
/// This many rounds cover all sessions.
const OBSERVATION_ROUNDS_PER_FULL_SCAN: u32 = 4;

/// The state of the observer, which periodically records each node's status and sessions for the invariant
/// checks.
#[derive(Default)]
pub(super) struct NodeStateObserver {
    observation_round_count: u32,
    request_round_robin_counter: usize,
    /// The membership that each node had when it was last observed, with its hash. This avoids hashing an
    /// unchanged membership again.
    membership_hash_cache: BTreeMap<NodeId, (Arc<Membership>, u64)>,
    /// Whether each node's final read of each session has finished. The simulator makes these reads at the
    /// end of the run, to check that the replicas are identical. An entry is added when its read starts.
    is_end_of_run_read_done: BTreeMap<(NodeId, SessionId), bool>,
}

impl NodeStateObserver {
    fn cached_membership_hash(&mut self, node: NodeId, membership: &Arc<Membership>) -> u64 {
        match self.membership_hash_cache.get(&node) {
            Some((cached, hash)) if Arc::ptr_eq(cached, membership) => *hash,
            _ => {
                let hash = hash_membership(membership);
                self.membership_hash_cache.insert(node, (membership.clone(), hash));
                hash
            }
        }
    }
}

impl SimulatedWorld {
    /// Records the status and some of the sessions of every running node, and schedules the next observation
    /// round.
    pub(super) fn observe_all_nodes(&mut self) {
        self.schedule_after_us(OBSERVATION_INTERVAL_US, SimulatedWorld::observe_all_nodes);
        self.node_state_observer.observation_round_count += 1;
        let round = self.node_state_observer.observation_round_count % OBSERVATION_ROUNDS_PER_FULL_SCAN;
        self.check_fault_effects();
        for node in self.running_node_ids() {
            self.update_readiness(node);
            self.record_node_status(node);
            for session in (0..self.plan.shape.session_count)
                .filter(|session| session % OBSERVATION_ROUNDS_PER_FULL_SCAN == round)
            {
                self.record_session_state_on_node(node, SessionId(session));
            }
        }
    }

    /// Returns the next value of the counter that spreads client requests over a region's replicas.
    pub(super) fn next_round_robin_index(&mut self) -> usize {
        self.node_state_observer.request_round_robin_counter += 1;
        self.node_state_observer.request_round_robin_counter
    }

    /// Returns the nodes that are running and not paused.
    pub(super) fn running_node_ids(&self) -> Vec<NodeId> {
        self.machines
            .iter()
            .filter(|machine| machine.is_running_and_unpaused())
            .map(|machine| machine.id)
            .collect()
    }

    pub(super) fn record_node_status(&mut self, node: NodeId) {
        let Some((machine, running)) =
            self.machines.get(usize::from(node.0)).and_then(machine_and_process_if_running)
        else {
            return;
        };
        let membership = running.context.membership();
        let engine = &running.context.engine;
        let stats = engine.monitor().stats();
        let partitions = served_partitions(&membership, running.context.replica_identity.replica, engine);
        let sample = NodeSample {
            digests_by_partition: partitions
                .map(|partition| (partition.0, engine.digest(partition).digest))
                .collect(),
            record_count: stats.records,
            largest_peer_buffer_bytes: running
                .largest_peer_buffer_bytes()
                .max(running.peak_peer_buffer_bytes),
            deferred_write_bytes: stats.held_bytes,
            clock_offset_ms: machine.clock.offset_ms(),
            membership_epoch_and_hash: (
                membership.epoch,
                self.node_state_observer.cached_membership_hash(node, &membership),
            ),
            is_rebalancing: membership.layout.next.is_some(),
            ..NodeSample::default()
        };
        if let Some(running) = self.machine_mut(node).and_then(|machine| machine.running_process.as_mut()) {
            running.peak_peer_buffer_bytes = 0;
        }
        self.record_event(RunEvent::NodeStateSampled { node, sample });
    }

    /// Returns a node and a session that the end-of-run check of replicas is still waiting to read. Returns
    /// `None` if all of its reads have finished.
    pub(super) fn find_pending_end_of_run_read(&self) -> Option<(NodeId, SessionId)> {
        let mut compared = self.node_state_observer.is_end_of_run_read_done.iter();
        compared.find(|(_, has_result)| !**has_result).map(|(probe, _)| *probe)
    }

    /// Records the state of `session` on `node`, if the node serves the session's partition. A session that
    /// is not in memory is read from disk asynchronously.
    pub(super) fn record_session_state_on_node(&mut self, node: NodeId, session: SessionId) {
        let key = ClientSessionTracker::session_key(session);
        let Some((machine, running)) =
            self.machines.get(usize::from(node.0)).and_then(machine_and_process_if_running)
        else {
            return;
        };
        let engine = &running.context.engine;
        let partition = engine.partition_for_key(&key);
        if !layout::serves_partition(
            &running.context.membership(),
            running.context.replica_identity.replica,
            partition,
        ) {
            return;
        }
        if self.has_replica_comparison_started {
            self.node_state_observer.is_end_of_run_read_done.entry((node, session)).or_default();
        }
        let Some(record) = engine.read_if_in_memory(key) else {
            let is_lost = engine.feeds().list_incomplete_record_keys(partition, usize::MAX).contains(&key);
            return if is_lost {
                self.record_observed_session_state(
                    node,
                    session,
                    ObservedSessionState::MissingSomeWrites,
                    LOST_RECORD_SENTINEL_HASH,
                )
            } else {
                self.record_session_state_from_disk(node, session, key)
            };
        };
        let now_ms = machine.clock.peek_wall_ms();
        let (mut observed_session, hash) =
            decode_and_hash_session_state(record.as_ref().map(|record| &record.state), now_ms);
        // A record that looks live can still be invalid, for example after a global logout. The coordinator
        // decides that, and returns an error if it must load something first.
        if let (ObservedSessionState::Live(_), Some(record)) = (&observed_session, &record) {
            match running.coordinator.try_check_session_validity(
                key,
                &record.state,
                now_ms,
                &ResumableRequestState::default(),
            ) {
                Ok(Some(DenialReason::Expired)) => observed_session = ObservedSessionState::Absent,
                Ok(Some(_)) => observed_session = ObservedSessionState::Revoked,
                Ok(None) => {}
                Err(_) => return self.record_session_state_from_disk(node, session, key),
            }
        }
        self.record_tombstone(node, session, record.as_ref().map(|record| &record.state), self.now_us());
        let is_live = matches!(observed_session, ObservedSessionState::Live(_));
        self.record_observed_session_state(node, session, observed_session, hash);
        if is_live {
            self.record_claimed_replication_progress(node, session);
        }
    }

    /// Reads the state of `session` from `node`'s disk, and records it for the invariant checks. Used when
    /// the session, or the policy and user records that decide its validity, are not in memory.
    fn record_session_state_from_disk(&mut self, node: NodeId, session: SessionId, key: Key) {
        let Some(running) = self.machine_mut(node).and_then(|machine| machine.running_process.as_ref())
        else {
            return;
        };
        let process = running.context.process_id();
        let engine = running.context.engine.clone();
        let coordinator = running.coordinator.clone();
        let now_ms = self.machine_mut(node).map_or(0, |machine| machine.clock.peek_wall_ms());
        let target = RequestedSession {
            key,
            partition: engine.partition_for_key(&key),
            shown: SessionIdSecretHash::FOR_UNROTATED_ID,
        };
        let asked_at_us = self.now_us();
        let read = async move {
            let state = engine.read(key).await.ok()?.map(|record| record.state);
            let is_ended = match &state {
                Some(state) => !coordinator.is_live(target, state, now_ms).await.ok()?,
                None => false,
            };
            Some((state, is_ended))
        };
        self.run_on_node(process, read, move |world, read| {
            let Some((state, is_ended)) = read else { return };
            if world.has_record_changed(node, key, state.as_ref()) {
                // The record changed during the disk read. Leave it to the next probe.
                return;
            }
            // Read the clock again, because the session may have expired during a slow disk read.
            let now_ms = world.machine_mut(node).map_or(0, |machine| machine.clock.peek_wall_ms());
            let (observed_session, hash) = decode_and_hash_session_state(state.as_ref(), now_ms);
            if is_ended && matches!(observed_session, ObservedSessionState::Live(_)) {
                // A client would get a verdict only after further writes. A probe must not make them, because
                // that would hide a missing tombstone.
                world.node_state_observer.is_end_of_run_read_done.remove(&(node, session));
                return;
            }
            world.record_tombstone(node, session, state.as_ref(), asked_at_us);
            world.record_observed_session_state(node, session, observed_session, hash);
        });
    }

    /// Records the reason in `state`, if it is a tombstone.
    pub(super) fn record_tombstone(
        &mut self,
        node: NodeId,
        session: SessionId,
        state: Option<&bytes::Bytes>,
        asked_at_us: u64,
    ) {
        let view = state.and_then(|state| SessionView::open(state, &DecodeLimits::default()).ok());
        if let Some(revocation) = view.as_ref().and_then(SessionView::revocation) {
            let reason = revocation.reason.to_string();
            self.record_event(RunEvent::EndingReported { node: Some(node), session, reason, asked_at_us });
        }
    }

    /// Returns whether the record of `key` has changed on `node` since an earlier disk read returned
    /// `probed_state`. Only the node's in-memory copy is checked.
    fn has_record_changed(&self, node: NodeId, key: Key, probed_state: Option<&bytes::Bytes>) -> bool {
        let running = self
            .machines
            .get(usize::from(node.0))
            .and_then(machine_and_process_if_running)
            .map(|(_, running)| running);
        let current = running.and_then(|running| running.context.engine.read_if_in_memory(key));
        current.is_some_and(|record| record.map(|record| record.state).as_ref() != probed_state)
    }

    fn record_observed_session_state(
        &mut self,
        node: NodeId,
        session: SessionId,
        observed_session_state: ObservedSessionState,
        state_hash: u128,
    ) {
        if let ObservedSessionState::Live(content) = &observed_session_state
            && content.attributes.contains_key(FORGED_ENTRY_MARKER_ATTRIBUTE)
        {
            self.record_event(RunEvent::InvalidEntryPropagated { node });
        }
        if self.has_replica_comparison_started {
            self.node_state_observer.is_end_of_run_read_done.insert((node, session), true);
        }
        self.record_event(RunEvent::SessionProbed { node, session, observed_session_state, state_hash });
    }
}

fn machine_and_process_if_running(machine: &SimMachine) -> Option<(&SimMachine, &super::node::RunningNode)> {
    Some((machine, machine.running_process.as_ref()?))
}

/// Decodes a stored record into the session state that a client would see at `now_ms`, and returns it with
/// the record's hash. The hash is 0 only if the record is missing.
fn decode_and_hash_session_state(state: Option<&bytes::Bytes>, now_ms: u64) -> (ObservedSessionState, u128) {
    match state {
        None => (ObservedSessionState::Absent, 0),
        Some(state) => (to_observed_state(state, now_ms), xxh3_128(state).max(1)),
    }
}

pub(super) fn served_partitions<'a>(
    membership: &'a Membership,
    replica: sojourn_node::session::ReplicaId,
    engine: &Engine,
) -> impl Iterator<Item = Partition> + use<'a> {
    engine
        .config()
        .partitions()
        .filter(move |partition| layout::serves_partition(membership, replica, *partition))
}

fn hash_membership(membership: &Membership) -> u64 {
    let mut hasher = Xxh3::new();
    for node in membership.nodes.values() {
        (node.replica, &node.name, &node.region, node.weight, node.state as u8, &node.store_id)
            .hash(&mut hasher);
    }
    membership.layout.version.hash(&mut hasher);
    hasher.finish()
}
