//! Limits the exemption of "log out my other devices" to the ID that asked for it.
//!
//! Browsers that share a cookie can renew it concurrently, which gives one record several IDs. An exemption names the
//! record, so a second member names the ID. Older nodes take that member for an exemption from an unknown logout.

use bytes::Bytes;

use super::{LOGOUT_EXEMPTIONS_SET_NAME, Principal, encode_key_with_suffix};
use crate::command::Changes;
use crate::session::epoch::includes_all_writes;
use crate::session::rotation::REPLACED_IDS_MAX;
use crate::session::{
    AuthState, DecodeError, DecodeLimits, Key, Register, RegisterWrite, Rotation, SessionIdSecretHash,
    SessionIdStatus, SessionView, VersionVector,
};

impl Principal {
    /// Unstable. Limits the exemption of the session `key` in `logout` to `id`, and the IDs that are rotated from it.
    #[doc(hidden)]
    pub fn limit_exemption_to_id(
        logout: &mut Changes,
        logout_id: [u8; 16],
        key: &Key,
        id: SessionIdSecretHash,
    ) {
        let exemptions = logout.change_sets.iter_mut().find(|it| *it.name == *LOGOUT_EXEMPTIONS_SET_NAME);
        if let Some(exemptions) = exemptions {
            exemptions.add.push(encode_key_with_suffix(key, [logout_id, id.0].as_flattened()));
        }
    }

    /// Unstable. Returns whether a logout has kept the session `key`, but only for another ID than `presented`. Without
    /// one, returns whether it has kept none of the IDs that the session still accepts.
    #[doc(hidden)]
    pub fn has_kept_another_id(
        &self,
        key: Key,
        session: &SessionView<'_>,
        presented: Option<SessionIdSecretHash>,
        seen_logouts: &VersionVector,
        now_ms: u64,
        limits: &DecodeLimits,
    ) -> Result<bool, DecodeError> {
        let exemptions = self.logout_exemptions.range((key, Bytes::new())..).take_while(|(it, _)| *it == key);
        for (logout_id, kept) in exemptions.filter_map(|(_, suffix)| suffix.split_last_chunk()) {
            let kept = SessionIdSecretHash(*kept);
            let Some(logout) = self.global_logouts_by_id.get(logout_id) else { continue };
            if Some(kept) == presented || includes_all_writes(seen_logouts, logout) {
                continue;
            }
            let logins = SessionView::open(session.record(), limits)?.logins()?;
            let exemption = Exemption { kept, logout, ids: session.rotations(), logins: &logins };
            let is_usable =
                |id| session.check_id(&id, now_ms) != SessionIdStatus::Replaced && exemption.covers(id);
            let is_kept = match presented {
                Some(id) => exemption.covers(id),
                // An unknown ID counts as usable, because its rotation may not have arrived yet.
                None => is_usable(kept) || exemption.rotations().any(|(_, it)| is_usable(it.secret)),
            };
            if !is_kept {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

struct Exemption<'a> {
    kept: SessionIdSecretHash,
    logout: &'a VersionVector,
    ids: &'a Register<Rotation>,
    logins: &'a Register<AuthState>,
}

impl Exemption<'_> {
    fn covers(&self, presented: SessionIdSecretHash) -> bool {
        let mut issuers = self.rotations().filter(|(_, it)| it.secret == presented).peekable();
        // An ID without its own rotation is in a grace period, which ends by itself.
        presented == self.kept
            || issuers.peek().is_none()
            || issuers.any(|(write, rotation)| self.descends_from_kept_id(write, rotation))
    }

    fn descends_from_kept_id(&self, write: &RegisterWrite<Rotation>, rotation: &Rotation) -> bool {
        let may_have_forgotten = rotation.replaced.len() == REPLACED_IDS_MAX
            && !self.rotations().any(|(_, it)| self.lists_kept_id(it));
        // A login that is concurrent with the logout loses, as it would in a new session.
        (self.lists_kept_id(rotation) || may_have_forgotten) && !self.is_login_that_missed_logout(write)
    }

    fn lists_kept_id(&self, rotation: &Rotation) -> bool {
        // Every ID descends from the first one.
        [rotation.secret, SessionIdSecretHash::FOR_UNROTATED_ID].contains(&self.kept)
            || rotation.replaced.iter().any(|it| it.secret == self.kept)
    }

    fn is_login_that_missed_logout(&self, rotation: &RegisterWrite<Rotation>) -> bool {
        self.logins.writes().iter().any(|login| {
            includes_all_writes(&login.clock(), &rotation.dot.into())
                && login.value.as_ref().is_some_and(|it| !includes_all_writes(&it.epoch_seen, self.logout))
        })
    }

    fn rotations(&self) -> impl Iterator<Item = (&RegisterWrite<Rotation>, &Rotation)> {
        self.ids.writes().iter().filter_map(|write| Some((write, write.value.as_ref()?)))
    }
}
