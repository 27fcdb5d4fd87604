//! Judges a session's logins and IDs together, so that no ID gains a login that was granted to another.
//!
//! The rules rely on three properties of writes (`step::identity`):
//!
//! - A fragment with a login or a rotation contains both registers.
//! - A rotation's causal context includes the logins that its replica had.
//! - A login that grants anything is also a write to the ID register.
//!
//! A conflict is derived from the state instead of being a result of the merge, because a later login could
//! otherwise make the result depend on the order of delivery. The node that finds it writes the tombstone.

use super::causality::includes_all_writes;
use super::{
    AuthState, LiveSessionBody, Register, RegisterWrite, Rotation, Session, SessionIdSecretHash,
    SessionIdStatus, Stamp, VersionVector,
};

/// The `revoke_reason` of a session whose concurrent logins cannot be reconciled.
pub const LOGIN_CONFLICT_REASON: &str = "login_conflict";

/// How a session's logins relate to each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginAgreement {
    /// The session has at most one login.
    Uncontested,
    /// The session has equivalent concurrent logins. The vector covers the global logouts that all had seen.
    Equivalent(VersionVector),
    /// The session must end.
    Conflict,
}

/// The registers that decide who can use a session, and as whom.
#[derive(Clone, Copy)]
pub(crate) struct Identity<'a> {
    pub(crate) ids: &'a Register<Rotation>,
    pub(crate) logins: &'a Register<AuthState>,
    pub(crate) created: Stamp,
}

impl AuthState {
    /// Returns whether this login allows nothing that `other` does not.
    pub(crate) fn is_within(&self, other: &Self) -> bool {
        (self.principal == other.principal || self.principal.is_empty())
            && self.level <= other.level
            && self.roles.iter().all(|role| other.roles.contains(role))
    }
}

impl Identity<'_> {
    pub(crate) fn agreement(self) -> LoginAgreement {
        let mut logins = self.logins.writes().iter().filter_map(|write| write.value.as_ref());
        let Some(first) = logins.next() else { return LoginAgreement::Uncontested };
        // The content of a session must have one last user, or no erasure could remove exactly that user's.
        let mut last_users =
            logins.clone().chain([first]).map(AuthState::last_user).filter(|it| !it.is_empty());
        let differ = logins.clone().any(|login| !login.is_within(first) || !first.is_within(login))
            || last_users.next().is_some_and(|user| last_users.any(|other| other != user));
        let is_usurped = self.ids.winning_rotation().is_some_and(|winner| {
            self.logins.writes().iter().all(|login| self.was_granted_to_rival(login, winner))
        });
        if differ && !crate::injected_bug!(ConcurrentLoginsMerge) {
            return LoginAgreement::Conflict;
        }
        if is_usurped && !crate::injected_bug!(RotationGainsLogin) {
            return LoginAgreement::Conflict;
        }
        if self.logins.writes().len() == 1 {
            return LoginAgreement::Uncontested;
        }
        let mut seen = first.epoch_seen.clone();
        logins.for_each(|login| seen.glb(&login.epoch_seen));
        LoginAgreement::Equivalent(seen)
    }

    /// Returns the losing IDs that have their own login. A double-clicked login issues two IDs, and the browser
    /// may have kept either, so both are current until the next rotation or login.
    pub(crate) fn twin_ids(self) -> Vec<SessionIdSecretHash> {
        let winner = self.ids.winning_rotation().filter(|_| !crate::injected_bug!(DoubleLoginLogsOut));
        let Some(winner) = winner else { return Vec::new() };
        let has_own_login = |id: &&RegisterWrite<Rotation>| {
            let is_own =
                |login| self.was_granted_to_rival(login, winner) && !self.was_granted_to_rival(login, id);
            // A rotation of one twin also has the other's login in its history, which does not make that login its own.
            !self.ids.is_rotated_away(id)
                && !self.ids.descends_from_invalidated_id(id)
                && self.logins.writes().iter().any(is_own)
        };
        self.ids
            .writes()
            .iter()
            .filter(has_own_login)
            .filter_map(|id| Some(id.value.as_ref()?.secret))
            .collect()
    }

    /// Returns whether `login` shares history with a concurrent rotation, which `id` has not seen.
    fn was_granted_to_rival(self, login: &RegisterWrite<AuthState>, id: &RegisterWrite<Rotation>) -> bool {
        // Every ID descends from the creation, but rotations of data format 7 do not record that.
        if login.timestamp() == self.created {
            return false;
        }
        // Every grant moves the cut, so a rival with the same cut has had none that `id` lacks.
        let has_own_cut = |rival: &&RegisterWrite<Rotation>| {
            rival.last_login_stamp().is_some() && rival.last_login_stamp() != id.last_login_stamp()
        };
        self.ids.writes().iter().filter(has_own_cut).any(|rival| {
            let mut shared = login.clock();
            shared.glb(&rival.clock());
            !includes_all_writes(&id.clock(), &shared)
        })
    }
}

impl Session {
    /// Returns whether concurrent logins or rotations cannot be reconciled, so that the session must end.
    #[doc(hidden)]
    #[must_use]
    pub fn has_login_conflict(&self) -> bool {
        self.body().is_some_and(|body| {
            body.owner().is_conflict() || self.identity(body).agreement() == LoginAgreement::Conflict
        })
    }

    /// Checks a presented ID like [`Register::check_id`], but also accepts the IDs of equivalent logins.
    #[doc(hidden)]
    #[must_use]
    pub fn check_id(&self, presented: &SessionIdSecretHash, now_ms: u64) -> SessionIdStatus {
        let Some(body) = self.body() else { return SessionIdStatus::Unknown };
        if body.ids.writes().len() > 1 && self.identity(body).twin_ids().contains(presented) {
            return SessionIdStatus::Current;
        }
        body.ids.check_id(presented, now_ms)
    }

    fn identity<'a>(&self, body: &'a LiveSessionBody) -> Identity<'a> {
        Identity { ids: &body.ids, logins: &body.auth, created: self.birth.created }
    }
}
