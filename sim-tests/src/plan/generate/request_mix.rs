//! The probabilities with which a plan's clients choose actions and request options. Each random seed favors
//! different ones.

use super::super::{Action, CausalTokenChoice, Consistency, Durability, SessionIdChoice};
use super::rng::PlanRng;

#[derive(Clone, Copy)]
enum ActionKind {
    Create,
    SetAttribute,
    RemoveAttribute,
    AddToCounter,
    AddSetMember,
    RemoveSetMember,
    Login,
    LogOutEverywhere,
    Touch,
    RotateId,
    Revoke,
    Read,
}

/// The probabilities with which a plan's clients choose actions and request options.
pub(super) struct RequestMix {
    action_weights: Vec<(ActionKind, u64)>,
    consistency_weights: Vec<(Consistency, u64)>,
    synced_write_percent: u64,
    causal_token_weights: Vec<(CausalTokenChoice, u64)>,
    retry_percent: u64,
    percent_using_previous_session_id: u64,
    /// How many different names the generated requests choose from for an attribute, a set member or a user.
    distinct_name_count: u64,
}

impl RequestMix {
    pub(super) fn generate(rng: &mut PlanRng) -> Self {
        let kinds = [
            (ActionKind::Create, 2),
            (ActionKind::SetAttribute, 20),
            (ActionKind::RemoveAttribute, 4),
            (ActionKind::AddToCounter, 10),
            (ActionKind::AddSetMember, 8),
            (ActionKind::RemoveSetMember, 4),
            (ActionKind::Login, 5),
            (ActionKind::LogOutEverywhere, 1),
            (ActionKind::Touch, 10),
            (ActionKind::RotateId, 4),
            (ActionKind::Revoke, 3),
            (ActionKind::Read, 40),
        ];
        // As in swarm testing, disable some actions and boost others. Reads are never disabled, because the
        // invariants check their results.
        let kinds = kinds.into_iter().map(|(kind, weight)| {
            let factor = rng.pick_weighted(&[(0, 15), (1, 55), (4, 20), (10, 10)]).unwrap_or(1);
            let factor = if matches!(kind, ActionKind::Read) { factor.max(1) } else { factor };
            (kind, weight * factor)
        });
        Self {
            action_weights: kinds.collect(),
            consistency_weights: pick_consistency_weights(rng),
            synced_write_percent: rng.pick_or(&[0, 30, 50, 100], 50),
            causal_token_weights: pick_causal_token_weights(rng),
            retry_percent: rng.pick_or(&[0, 10, 30], 0),
            percent_using_previous_session_id: rng.pick_or(&[0, 5, 25], 5),
            distinct_name_count: rng.sample_uniform(1, 4),
        }
    }

    pub(super) fn pick_action(&self, rng: &mut PlanRng) -> Action {
        let kind = rng.pick_weighted(&self.action_weights).unwrap_or(ActionKind::Read);
        let mut pick_name = || rng.sample_uniform(0, self.distinct_name_count - 1) as u8;
        match kind {
            ActionKind::Create => Action::Create,
            ActionKind::SetAttribute => Action::SetAttribute { attribute_index: pick_name() },
            ActionKind::RemoveAttribute => Action::RemoveAttribute { attribute_index: pick_name() },
            ActionKind::AddSetMember => Action::AddSetMember { member: pick_name() },
            ActionKind::RemoveSetMember => Action::RemoveSetMember { member: pick_name() },
            ActionKind::Login => Action::Login { principal: pick_name() },
            ActionKind::LogOutEverywhere => Action::LogOutEverywhere { principal: pick_name() },
            ActionKind::AddToCounter => match rng.sample_uniform_signed(20) as i32 {
                0 => Action::AddToCounter { amount: 1 },
                amount => Action::AddToCounter { amount },
            },
            ActionKind::Touch => Action::Touch,
            ActionKind::RotateId => Action::RotateId { grace_ms: pick_id_rotation_grace_period_ms(rng) },
            ActionKind::Revoke => Action::Revoke,
            ActionKind::Read => Action::Read,
        }
    }

    pub(super) fn pick_consistency(&self, rng: &mut PlanRng) -> Consistency {
        rng.pick_weighted(&self.consistency_weights).unwrap_or(Consistency::LocalOne)
    }

    pub(super) fn pick_durability(&self, rng: &mut PlanRng) -> Durability {
        if rng.gen_bool_with_percent_chance(self.synced_write_percent) {
            Durability::Synced
        } else {
            Durability::Buffered
        }
    }

    pub(super) fn pick_causal_token_choice(&self, rng: &mut PlanRng) -> CausalTokenChoice {
        rng.pick_weighted(&self.causal_token_weights).unwrap_or(CausalTokenChoice::None)
    }

    pub(super) fn pick_session_id_choice(&self, rng: &mut PlanRng) -> SessionIdChoice {
        if rng.gen_bool_with_percent_chance(self.percent_using_previous_session_id) {
            SessionIdChoice::Previous
        } else {
            SessionIdChoice::Newest
        }
    }

    pub(super) fn should_retry(&self, rng: &mut PlanRng, action: Action) -> bool {
        action.is_write() && rng.gen_bool_with_percent_chance(self.retry_percent)
    }
}

/// Picks how long a session's old ID stays valid after a rotation: either 0, as at a login, or long enough
/// for in-flight requests.
pub(super) fn pick_id_rotation_grace_period_ms(rng: &mut PlanRng) -> u32 {
    if rng.gen_bool_with_percent_chance(50) { 0 } else { rng.sample_log_uniform(200, 30_000) as u32 }
}

fn pick_consistency_weights(rng: &mut PlanRng) -> Vec<(Consistency, u64)> {
    use Consistency::{All, EachQuorum, LocalOne, LocalQuorum};
    let [one, local, each, all] = rng
        .pick(&[[100, 0, 0, 0], [60, 30, 6, 4], [20, 60, 15, 5], [10, 20, 50, 20]])
        .unwrap_or([60, 30, 6, 4]);
    vec![(LocalOne, one), (LocalQuorum, local), (EachQuorum, each), (All, all)]
}

fn pick_causal_token_weights(rng: &mut PlanRng) -> Vec<(CausalTokenChoice, u64)> {
    let [none, own, newest, forged] = rng
        .pick(&[[100, 0, 0, 0], [30, 60, 10, 0], [30, 20, 50, 0], [40, 40, 15, 5]])
        .unwrap_or([100, 0, 0, 0]);
    vec![
        (CausalTokenChoice::None, none),
        (CausalTokenChoice::NewestFromThisClient, own),
        (CausalTokenChoice::NewestFromAnyClient, newest),
        (CausalTokenChoice::Forged, forged),
    ]
}
