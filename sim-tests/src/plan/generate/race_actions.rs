//! Picks actions that fit a session's current user, so that logouts hit it and logins contend.

use super::super::{Action, LoginRpc, OidcClaim, Privileges, Query, SimulationDetailLevel};
use super::request_mix::pick_id_rotation_grace_period_ms;
use super::rng::PlanRng;

/// The user that a session has if all of its planned requests succeed.
pub(super) struct ExpectedUser {
    level: SimulationDetailLevel,
    principal: u8,
    claim: OidcClaim,
}

impl ExpectedUser {
    /// Picks one of `user_count` users. A change of user picks the next number, so sessions share users.
    pub(super) fn pick(rng: &mut PlanRng, level: SimulationDetailLevel, user_count: u64) -> Self {
        let principal = rng.sample_uniform(1, user_count) as u8;
        let claim = if rng.gen_bool_with_percent_chance(75) { OidcClaim::Sid } else { OidcClaim::Sub };
        Self { level, principal, claim: claim(principal) }
    }

    pub(super) fn apply(&mut self, action: Action) {
        self.principal = action.login().and_then(|login| login.principal).unwrap_or(self.principal);
        self.claim = action.stored_claim().unwrap_or(self.claim);
    }

    pub(super) fn pick_login(&self, rng: &mut PlanRng, rpc: LoginRpc) -> Action {
        let privileges = Privileges {
            principal: Some(self.principal),
            level: rng.pick_or(&[1, 1, 2, 3], 1),
            roles: rng.pick_or(&[0, 0, 1, 2, 3], 0),
        };
        Action::Authenticate {
            rpc,
            privileges,
            claim: rng.gen_bool_with_percent_chance(70).then_some(self.claim),
        }
    }

    /// Picks a write to the login, the ID or the OIDC claim.
    pub(super) fn pick_identity_change(&self, rng: &mut PlanRng) -> Action {
        let rpc = rng.pick_or(&[LoginRpc::Update, LoginRpc::Rotate], LoginRpc::Rotate);
        let principal = self.principal + 1;
        let next_user = Self { principal, claim: OidcClaim::Sid(principal), ..*self };
        let actions = [
            (self.pick_login(rng, rpc), 6),
            (next_user.pick_login(rng, rpc), 4),
            (Action::Authenticate { rpc, privileges: Privileges::default(), claim: None }, 1),
            (Action::RotateId { grace_ms: pick_id_rotation_grace_period_ms(rng) }, 4),
            (Action::SetClaim(next_user.claim), 1),
            (Action::RemoveClaim(self.claim), 1),
            (Action::Refresh, self.weight_at(SimulationDetailLevel::FullStack, 5)),
        ];
        rng.pick_weighted(&actions).unwrap_or(Action::Read)
    }

    pub(super) fn pick_logout(&self, rng: &mut PlanRng) -> Action {
        let principal = self.principal;
        let actions = [
            (Action::Revoke, 2),
            (Action::LogOutEverywhere { principal }, 3),
            (Action::LogOutOthers { principal }, 2),
            (Action::EndSession { principal }, 2),
            (Action::OidcLogout(self.claim), self.weight_at(SimulationDetailLevel::Core, 3)),
        ];
        rng.pick_weighted(&actions).unwrap_or(Action::Revoke)
    }

    pub(super) fn pick_read(&self, rng: &mut PlanRng) -> Action {
        use Query::{ErasureReceipt, GetKeys, GetPolicy, ListPolicies, LogoutReceipt, SessionReceipt};
        let query = rng.pick_or(
            &[GetKeys, GetPolicy, ListPolicies, LogoutReceipt, SessionReceipt, ErasureReceipt],
            GetKeys,
        );
        let at_full_level = |weight| self.weight_at(SimulationDetailLevel::FullStack, weight);
        let actions = [
            (Action::Read, 10),
            (Action::ListSessions { principal: self.principal }, 1),
            (Action::BatchRead, at_full_level(1)),
            (Action::Mint, at_full_level(4)),
            (Action::Introspect, at_full_level(4)),
            (Action::Query(query), at_full_level(2)),
        ];
        rng.pick_weighted(&actions).unwrap_or(Action::Read)
    }

    fn weight_at(&self, level: SimulationDetailLevel, weight: u64) -> u64 {
        if self.level == level { weight } else { 0 }
    }
}

/// The number of attributes and set members that contended writes choose from.
pub(super) const FIELD_COUNT: u8 = 4;

pub(super) fn pick_content_write(rng: &mut PlanRng) -> Action {
    let number = rng.sample_uniform(0, u64::from(FIELD_COUNT) - 1) as u8;
    let actions = [
        (Action::SetAttribute { attribute_index: number }, 4),
        (Action::AddSetMember { member: number }, 2),
        (Action::RemoveAttribute { attribute_index: number }, 1),
        (Action::RemoveSetMember { member: number }, 1),
        (Action::AddToCounter { amount: 1 }, 1),
        (Action::Touch, 1),
    ];
    rng.pick_weighted(&actions).unwrap_or(Action::Touch)
}
