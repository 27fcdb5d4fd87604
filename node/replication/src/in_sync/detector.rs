//! Decides which faults this node reports.
//!
//! A member is reported only after its symptoms have added up, so that a hiccup evicts nobody. An excluded node
//! is reported for any symptom, and for a probation period afterward, so that it does not flap.

use std::time::Duration;

use sojourn_model::session::ReplicaId;

use super::{InSyncMachine, LEASE_DURATION, Neighbor, NodeFault, Surroundings};

/// How long a member of the in-sync set must be disconnected, slow or out of sync before another node reports it.
pub const NEIGHBOR_TIMEOUT: Duration = Duration::from_millis(500);
/// Limits how long a report outlasts its symptom.
const SYMPTOM_TIME_MAX: Duration = Duration::from_millis(550);
/// Symptoms are forgotten this many times more slowly than they add up, which catches intermittent faults.
const FORGETTING_SLOWDOWN: u32 = 4;
/// A node that responds within this time is never slow.
const SLOW_DELAY_MIN: Duration = Duration::from_millis(150);
/// A slow node takes this many times as long as the others. In a saturated region, all of them are late.
const SLOW_FACTOR: u32 = 3;
/// If a tick is later than this, the process was paused, and its neighbors are not to blame for their silence.
const PROCESS_PAUSE_MIN: Duration = Duration::from_millis(200);
const PROBATION_MIN: Duration = Duration::from_millis(500);
const PROBATION_MAX: Duration = Duration::from_secs(8);
/// An eviction within this time after the same node's admission doubles the probation period.
const RELAPSE_PERIOD: Duration = Duration::from_secs(10);

/// Returns by how much to multiply the limits on a neighbor's delays. A busy node adds to the delays itself, and could
/// not take over the neighbor's load.
pub(crate) fn delay_tolerance(is_busy: bool) -> u32 {
    if is_busy { 2 } else { 1 }
}

/// What this node has observed about one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Suspicion {
    symptom: Option<NodeFault>,
    last_symptom: NodeFault,
    symptom_time: Duration,
    probation: Duration,
    probation_ends_at: Duration,
    pub(super) admitted_at: Duration,
    /// Whether the last eviction removed the observer.
    was_observer_evicted: bool,
}

impl Suspicion {
    pub(super) fn has_symptom(&self) -> bool {
        self.symptom.is_some()
    }

    pub(super) fn is_undialable(&self) -> bool {
        self.symptom == Some(NodeFault::Undialable)
    }

    fn advance(&mut self, elapsed: Duration, now: Duration) {
        if self.has_symptom() {
            self.symptom_time = (self.symptom_time + elapsed).min(SYMPTOM_TIME_MAX);
            self.probation_ends_at = now + self.probation;
        } else {
            self.symptom_time = self.symptom_time.saturating_sub(elapsed / FORGETTING_SLOWDOWN);
        }
    }

    fn observe(&mut self, symptom: Option<NodeFault>, is_observer_busy: bool) {
        // Starved nodes are late in turn, and each would eventually add up enough for an eviction. A busy observer
        // therefore reports only a delay that lasts. Short disconnections still add up.
        let was_delayed = self.symptom.is_some_and(|it| it != NodeFault::Disconnected);
        if is_observer_busy && was_delayed && symptom.is_none() {
            self.symptom_time = Duration::ZERO;
        }
        self.symptom = symptom;
        self.last_symptom = match (symptom, self.last_symptom) {
            (Some(symptom), _) => symptom,
            // Selection relies on `Disconnected` being current.
            (None, NodeFault::Disconnected) => NodeFault::Slow,
            (None, last) => last,
        };
    }

    fn verdict(&self, are_members: bool, now: Duration) -> Option<NodeFault> {
        match are_members {
            true => (self.symptom_time >= NEIGHBOR_TIMEOUT).then_some(self.last_symptom),
            false => self.symptom.or((now < self.probation_ends_at).then_some(NodeFault::Unspecified)),
        }
    }

    /// Records whether the observer and the observed node were both members before a change, and which of them are now.
    pub(super) fn record_change(
        &mut self,
        were_members: bool,
        is_observer_member: bool,
        is_observed_member: bool,
        now: Duration,
    ) {
        let are_members = is_observer_member && is_observed_member;
        if !were_members && are_members {
            self.symptom_time = Duration::ZERO;
            self.admitted_at = now;
        } else if were_members && !are_members {
            // A brief fault can get the healthy end of a link evicted, which must not pay for the other end's history.
            let is_observer_evicted = !is_observer_member;
            let is_same_node =
                std::mem::replace(&mut self.was_observer_evicted, is_observer_evicted) == is_observer_evicted;
            self.probation = match is_same_node && now < self.admitted_at + RELAPSE_PERIOD {
                // These symptoms did not cause the eviction.
                _ if self.symptom_time < NEIGHBOR_TIMEOUT / 2 => Duration::ZERO,
                true => (2 * self.probation).clamp(PROBATION_MIN, PROBATION_MAX),
                false => PROBATION_MIN,
            };
            self.probation_ends_at = now + self.probation;
        }
    }
}

impl InSyncMachine {
    /// Returns whether `id` is a member, and currently shows a symptom.
    pub(crate) fn suspects_member(&self, id: ReplicaId) -> bool {
        self.is_member(id) && self.neighbors.get(&id).is_some_and(|it| it.suspicion.has_symptom())
    }

    pub(crate) fn longest_member_delay(&self) -> Duration {
        self.other_members().map(|(_, neighbor)| self.delay(neighbor)).max().unwrap_or_default()
    }

    pub(super) fn advance_clock(&mut self, now: Duration) {
        // Callers on different threads may read the clock in one order, and get here in the other.
        let now = now.max(self.now);
        if now.saturating_sub(self.next_tick_at().max(self.now)) > PROCESS_PAUSE_MIN {
            self.awake_since = now;
        }
        let elapsed = now - self.now.max(self.awake_since);
        self.now = now;
        self.own_suspicion.advance(elapsed, now);
        self.neighbors.values_mut().for_each(|neighbor| neighbor.suspicion.advance(elapsed, now));
    }

    pub(super) fn detect_faults(&mut self, surroundings: &dyn Surroundings) {
        let linked = self.neighbors.values().filter(|neighbor| neighbor.is_linked);
        let mut delays: Vec<Duration> = linked.map(|neighbor| self.delay(neighbor)).collect();
        delays.sort_unstable();
        // The lower median of all delays but the longest.
        let usual_delay = delays.len().checked_sub(2).map_or(Duration::ZERO, |last| delays[last / 2]);
        let symptoms: Vec<Option<NodeFault>> = self
            .neighbors
            .iter()
            .map(|(id, neighbor)| self.symptom(*id, neighbor, usual_delay, surroundings))
            .collect();
        for (neighbor, symptom) in self.neighbors.values_mut().zip(symptoms) {
            neighbor.suspicion.observe(symptom, surroundings.is_busy());
        }
        let is_behind = !self.is_started || !surroundings.is_caught_up();
        self.own_suspicion
            .observe(self.fault_to_admit().or(is_behind.then_some(NodeFault::OutOfSync)), false);
        if self.now < self.leased_until()
            && self.other_members().all(|(id, _)| !surroundings.is_lagging(id, true))
        {
            self.unblocked_at = self.now;
        }
        self.update_reported_faults();
    }

    pub(super) fn update_reported_faults(&mut self) {
        let is_member = self.is_member(self.me);
        let own_fault = self.fault_to_admit().or(self.own_suspicion.verdict(is_member, self.now));
        let verdict = |(id, neighbor): (&ReplicaId, &Neighbor)| {
            Some((*id, neighbor.suspicion.verdict(is_member && self.is_member(*id), self.now)?))
        };
        self.faults = self
            .neighbors
            .iter()
            .filter_map(verdict)
            .chain(own_fault.map(|fault| (self.me, fault)))
            .collect();
    }

    fn symptom(
        &self,
        id: ReplicaId,
        neighbor: &Neighbor,
        usual_delay: Duration,
        surroundings: &dyn Surroundings,
    ) -> Option<NodeFault> {
        let delay = self.delay(neighbor);
        let tolerance = delay_tolerance(surroundings.is_busy());
        if !neighbor.is_linked {
            Some(NodeFault::Disconnected)
        } else if delay > (tolerance * SLOW_DELAY_MIN).max(SLOW_FACTOR * usual_delay) {
            Some(NodeFault::Slow)
        } else if surroundings.dial_delay(id) > (tolerance * LEASE_DURATION).max(SLOW_FACTOR * delay) {
            Some(NodeFault::Undialable)
        } else {
            let is_out_of_sync = neighbor.leases.is_out_of_sync(self.now)
                || surroundings.has_deferred_entries(id)
                || surroundings.is_lagging(id, self.is_member(id));
            is_out_of_sync.then_some(NodeFault::OutOfSync)
        }
    }

    pub(super) fn delay(&self, neighbor: &Neighbor) -> Duration {
        neighbor.leases.delay(self.awake_since, self.now)
    }
}
