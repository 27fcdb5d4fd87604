//! Generates a plan's client operations: session creations, random requests, requests that race with a
//! logout, and bursts of requests on one session.

use super::super::{
    Action, CausalTokenChoice, Consistency, PlannedOperation, SessionId, SimClusterConfig,
    SimulationDetailLevel,
};
use super::request_mix::{RequestMix, pick_id_rotation_grace_period_ms};
use super::rng::PlanRng;

pub(super) fn generate_operations(
    rng: &mut PlanRng,
    level: SimulationDetailLevel,
    cluster_shape: &SimClusterConfig,
    workload_duration_ms: u64,
) -> Vec<PlannedOperation> {
    let target_count = match level {
        SimulationDetailLevel::Core => rng.sample_uniform(40, 160),
        SimulationDetailLevel::FullStack => rng.sample_uniform(60, 120),
    };
    let workload =
        OperationGenerator { cluster_shape, workload_duration_ms, request_mix: RequestMix::generate(rng) };
    let mut operations = Vec::new();
    let creations: Vec<(SessionId, u64)> = (0..cluster_shape.session_count)
        .map(|session| (SessionId(session), workload.pick_creation_time_ms(rng)))
        .collect();
    for &(session, at_ms) in &creations {
        operations.push(PlannedOperation {
            causal_token: CausalTokenChoice::None,
            ..workload.generate_operation(rng, at_ms, session, Action::Create)
        });
    }
    let races = rng.sample_uniform(0, u64::from(cluster_shape.session_count).min(target_count / 10));
    for _ in 0..races {
        if let Some((session, created_ms)) = rng.pick(&creations) {
            operations.extend(workload.generate_racing_operations(rng, session, created_ms));
        }
    }
    for _ in 0..rng.sample_uniform(0, target_count / 40) {
        if let Some((session, created_ms)) = rng.pick(&creations) {
            operations.extend(workload.generate_request_burst(rng, session, created_ms));
        }
    }
    // Skew the load: half of the requests go to the first third of the sessions, and the rest go to any
    // session.
    let hot_sessions = creations.get(..creations.len().div_ceil(3)).unwrap_or_default();
    while (operations.len() as u64) < target_count {
        let candidates = if rng.gen_bool_with_percent_chance(50) { hot_sessions } else { &creations };
        let Some((session, created_ms)) = rng.pick(candidates) else { break };
        let at_ms = workload.pick_request_time_ms(rng, created_ms);
        let action = workload.request_mix.pick_action(rng);
        operations.push(workload.generate_operation(rng, at_ms, session, action));
    }
    operations.sort_by_key(|operation| operation.at_ms);
    operations
}

/// Selects the regions and consistency levels for a burst of requests on one session.
#[derive(Clone, Copy)]
enum RequestBurstKind {
    /// All clients are in one region and use `LocalQuorum`.
    RegionalQuorum,
    /// Clients in one region write at consistency level `LocalQuorum`, while clients in the other regions
    /// read at level `All`.
    CrossRegion,
    /// All clients are in one region, and each request has a randomly chosen consistency level.
    MixedConsistency,
}

struct OperationGenerator<'a> {
    cluster_shape: &'a SimClusterConfig,
    workload_duration_ms: u64,
    request_mix: RequestMix,
}

impl OperationGenerator<'_> {
    fn pick_creation_time_ms(&self, rng: &mut PlanRng) -> u64 {
        let latest_ms = if rng.gen_bool_with_percent_chance(70) {
            self.workload_duration_ms / 10
        } else {
            self.workload_duration_ms * 7 / 10
        };
        rng.sample_uniform(0, latest_ms)
    }

    /// Picks a time at which to use a session, between its creation at `created_ms` and the end of the
    /// workload.
    fn pick_request_time_ms(&self, rng: &mut PlanRng, created_ms: u64) -> u64 {
        // Most creates complete within half a second.
        rng.sample_uniform(
            (created_ms + 500).min(self.workload_duration_ms - 1),
            self.workload_duration_ms - 1,
        )
    }

    fn generate_operation(
        &self,
        rng: &mut PlanRng,
        at_ms: u64,
        session: SessionId,
        action: Action,
    ) -> PlannedOperation {
        PlannedOperation {
            at_ms,
            client_index: rng.sample_uniform(0, u64::from(self.cluster_shape.client_count) - 1) as u16,
            session,
            action,
            consistency: self.request_mix.pick_consistency(rng),
            durability: self.request_mix.pick_durability(rng),
            causal_token: self.request_mix.pick_causal_token_choice(rng),
            session_id_choice: self.request_mix.pick_session_id_choice(rng),
            is_sent_twice: self.request_mix.should_retry(rng, action),
            timeout_ms: rng.sample_log_uniform(200, 4_000),
        }
    }

    /// Generates a logout or another write to a session, plus competing requests from other clients that
    /// start within 15 milliseconds of it.
    fn generate_racing_operations(
        &self,
        rng: &mut PlanRng,
        session: SessionId,
        created_ms: u64,
    ) -> Vec<PlannedOperation> {
        let at_ms = self.pick_request_time_ms(rng, created_ms);
        let member = 0;
        let rotate = Action::RotateId { grace_ms: pick_id_rotation_grace_period_ms(rng) };
        let action = rng.pick_weighted(&[
            (Action::Revoke, 6),
            (Action::RemoveSetMember { member }, 2),
            (Action::Login { principal: 0 }, 1),
            (Action::LogOutEverywhere { principal: 1 }, 1),
            (rotate, 2),
        ]);
        let first = self.generate_operation(rng, at_ms, session, action.unwrap_or(Action::Revoke));
        let regions = self.cluster_shape.regions.len() as u64;
        let mut race = vec![first];
        for step in 1..=rng.sample_uniform(1, 4) {
            let near_ms =
                (at_ms + rng.sample_uniform(0, 30)).saturating_sub(15).min(self.workload_duration_ms - 1);
            let rotate = Action::RotateId { grace_ms: pick_id_rotation_grace_period_ms(rng) };
            let action = rng.pick_weighted(&[
                (Action::Touch, 3),
                (Action::SetAttribute { attribute_index: 0 }, 3),
                (Action::AddSetMember { member }, 3),
                (Action::Login { principal: 1 }, 1),
                (rotate, 2),
                (Action::Read, 2),
            ]);
            let rival = self.generate_operation(rng, near_ms, session, action.unwrap_or(Action::Touch));
            // Consecutive client numbers are in different regions, so the race spans regions.
            let client = (u64::from(first.client_index) + 1 + step % regions)
                % u64::from(self.cluster_shape.client_count);
            race.push(PlannedOperation {
                client_index: client as u16,
                causal_token: CausalTokenChoice::None,
                ..rival
            });
        }
        race
    }

    /// Generates many requests on one session within a short time, so that reads on one replica closely
    /// follow writes on another.
    fn generate_request_burst(
        &self,
        rng: &mut PlanRng,
        session: SessionId,
        created_ms: u64,
    ) -> Vec<PlannedOperation> {
        let at_ms = self.pick_request_time_ms(rng, created_ms);
        let duration_ms = rng.sample_log_uniform(10, 300);
        let kind = rng.pick_or(
            &[
                RequestBurstKind::RegionalQuorum,
                RequestBurstKind::RegionalQuorum,
                RequestBurstKind::CrossRegion,
                RequestBurstKind::MixedConsistency,
            ],
            RequestBurstKind::MixedConsistency,
        );
        let region = rng.sample_uniform(0, self.cluster_shape.regions.len() as u64 - 1) as usize;
        let (local_clients, remote_clients): (Vec<u16>, Vec<u16>) = (0..self.cluster_shape.client_count)
            .partition(|client_index| self.cluster_shape.region_of_client(*client_index) == region);
        let reads_percent = rng.pick_or(&[20, 50], 50);
        let request_count = rng.sample_uniform(8, 40);
        (0..request_count)
            .map(|_| {
                let is_read = rng.gen_bool_with_percent_chance(reads_percent);
                let action = if is_read { Action::Read } else { self.request_mix.pick_action(rng) };
                let near_ms = (at_ms + rng.sample_uniform(0, duration_ms)).min(self.workload_duration_ms - 1);
                let request = self.generate_operation(rng, near_ms, session, action);
                let (clients, consistency) = match kind {
                    RequestBurstKind::RegionalQuorum => (&local_clients, Consistency::LocalQuorum),
                    RequestBurstKind::CrossRegion if action.is_write() => {
                        (&local_clients, Consistency::LocalQuorum)
                    }
                    RequestBurstKind::CrossRegion => (&remote_clients, Consistency::All),
                    RequestBurstKind::MixedConsistency => (&local_clients, request.consistency),
                };
                // Keep timeouts short, because each client's later requests queue behind these.
                let timeout_ms = match consistency {
                    Consistency::All | Consistency::EachQuorum => rng.sample_uniform(300, 1_000),
                    Consistency::LocalOne | Consistency::LocalQuorum => rng.sample_uniform(100, 300),
                };
                let client_index = rng.pick_or(clients, request.client_index);
                PlannedOperation {
                    client_index,
                    consistency,
                    causal_token: CausalTokenChoice::None,
                    timeout_ms,
                    ..request
                }
            })
            .collect()
    }
}
