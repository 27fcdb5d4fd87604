//! Moves the times that a fast clock has put into a record back to the present.
//!
//! The true time of such a write is unknown, so each time gets the bound that cannot undo a logout. Creations, logins
//! and values become as old as they can be. Deletes, ID rotations and the last use become as recent as they can be.
//!
//! This is not a merge, so no other replica may have the original times.

use super::hlc::timestamp_from_wall_ms;
use super::{InvalidatedIdUses, LiveSessionBody, Register, Rotation, Session, SessionState, Stamp};
use crate::directory::policy::history::redate_cutoffs;
use crate::validate::replicated::newest_hlc;

/// How far ahead a time must be to be redated. Peers simply wait for a nearer one.
pub const REDATING_LEAD_MS: u64 = 300_000;

/// The period in which the future-dated writes were really made.
#[derive(Clone, Copy, Debug)]
pub struct Redating {
    /// The last timestamp before the first such write.
    pub after_hlc: u64,
    /// The corrected wall clock, in milliseconds since the Unix epoch.
    pub now_ms: u64,
}

impl Redating {
    /// Returns whether `hlc` is far enough ahead to be redated.
    #[must_use]
    pub fn is_future(self, hlc: u64) -> bool {
        hlc >> 16 > self.limit_ms()
    }

    /// Returns whether any timestamp of a state or fragment needs redating.
    #[must_use]
    pub fn applies_to(self, state: &Session) -> bool {
        self.is_future(newest_hlc(state))
    }

    /// Redates a session or Redis key. If its creation is in the future, its lifetime starts again.
    pub fn redate_session(self, state: &mut Session) {
        let birth = &mut state.birth;
        if self.is_future(birth.created.hlc) {
            let lead_ms = birth.created.wall_ms() - self.now_ms;
            birth.absolute_deadline_ms = birth.absolute_deadline_ms.saturating_sub(lead_ms);
        }
        birth.redis_key_generation = birth.redis_key_generation.not_after(self.limit_ms());
        self.redate_timestamps(state);
    }

    /// Redates a record of the global partition, whose deadline belongs to its key and does not move.
    pub fn redate_global_record(self, state: &mut Session) {
        if let SessionState::Live(body) = &mut state.root {
            redate_cutoffs(body, self.limit_ms(), self.now_ms);
        }
        self.redate_timestamps(state);
    }

    fn limit_ms(self) -> u64 {
        self.now_ms.saturating_add(REDATING_LEAD_MS)
    }

    fn redate_timestamps(self, state: &mut Session) {
        let created_hlc = state.birth.created.hlc;
        // A login is part of the creation if and only if their timestamps are equal.
        let earliest =
            |hlc| if self.is_future(hlc) { self.after_hlc + 1 + u64::from(hlc != created_hlc) } else { hlc };
        let creation = &mut state.birth.created;
        creation.hlc = earliest(created_hlc);
        match &mut state.root {
            SessionState::Revoked(revocation) => self.move_to_now(&mut revocation.stamp),
            SessionState::Live(body) => self.redate_body(body, earliest),
        }
    }

    fn redate_body(self, body: &mut LiveSessionBody, earliest: impl Fn(u64) -> u64 + Copy) {
        if body.last_seen_ms > self.limit_ms() {
            body.last_seen_ms = self.now_ms;
        }
        body.lapsed.iter_mut().for_each(|stamp| self.move_to_now(stamp));
        let logins = body.auth.writes_mut().iter_mut().filter(|write| self.is_future(write.hlc));
        for login in
            logins.filter_map(|write| write.value.as_mut()).filter(|it| it.auth_time_ms > self.now_ms)
        {
            login.auth_time_ms = self.after_hlc >> 16;
        }
        for write in body.ids.writes_mut() {
            let Some(rotation) = &mut write.value else { continue };
            if self.is_future(write.hlc) || rotation.cut.is_some_and(|cut| self.is_future(cut.hlc)) {
                self.redate_rotation(rotation);
            }
        }
        map_timestamps(&mut body.auth, earliest);
        map_timestamps(&mut body.ids, earliest);
        map_timestamps(&mut body.idle_timeout_ms, earliest);
        body.attributes.values_mut().for_each(|register| map_timestamps(register, earliest));
        for attempt in std::mem::take(&mut body.replays).attempts() {
            let stamp = Stamp { hlc: earliest(attempt.hlc), origin: attempt.dot.origin };
            body.replays.merge(InvalidatedIdUses::from_single_use(attempt.dot, stamp));
        }
    }

    fn redate_rotation(self, rotation: &mut Rotation) {
        rotation.cut.iter_mut().for_each(|cut| self.move_to_now(cut));
        rotation.grace_ends_ms = rotation.grace_ends_ms.min(self.now_ms);
        for replaced in &mut rotation.replaced {
            replaced.accepted_until_ms = replaced.accepted_until_ms.min(self.now_ms);
        }
    }

    fn move_to_now(self, stamp: &mut Stamp) {
        if self.is_future(stamp.hlc) {
            stamp.hlc = timestamp_from_wall_ms(self.now_ms);
        }
    }
}

fn map_timestamps<T>(register: &mut Register<T>, map: impl Fn(u64) -> u64) {
    register.writes_mut().iter_mut().for_each(|write| write.hlc = map(write.hlc));
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::command::{Command, Create};
    use crate::directory::NamespacePolicy;
    use crate::directory::policy::history::PolicyHistory;
    use crate::session::SessionLimits;
    use crate::session::history::{ReplicaSimulation, SESSION_CREATED_MS, any_history, merge_all};
    use crate::step::testing::{dot, round_trip_fragment, run_step};

    const NOW_MS: u64 = SESSION_CREATED_MS - 3_600_000;
    const REDATING: Redating = Redating { after_hlc: (NOW_MS - 1_000) << 16, now_ms: NOW_MS };

    proptest! {
        #[test]
        fn redated_state_is_valid_and_not_ahead(history in any_history()) {
            let mut state = merge_all(ReplicaSimulation::run(&history).states_and_fragments());
            REDATING.redate_session(&mut state);
            prop_assert!(newest_hlc(&state) >> 16 <= NOW_MS);
            prop_assert_eq!(round_trip_fragment(&state), state);
        }
    }

    #[test]
    fn namespace_logout_does_not_end_future_sessions() {
        let limits = SessionLimits::for_policies_and_principals();
        let create = NamespacePolicy::default().to_create_command("web".into(), &limits);
        let changes = PolicyHistory::changes_to_log_out(SESSION_CREATED_MS + 500);
        let command = Command::Create(Create { changes, ..create });
        let mut state = run_step(None, &command, dot(1, 1), SESSION_CREATED_MS, &limits).state;
        REDATING.redate_global_record(&mut state);
        assert_eq!(PolicyHistory::from_record(&state).logged_out_before_ms, NOW_MS + 500);
    }
}
