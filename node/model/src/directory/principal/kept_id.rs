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
    SessionView, VersionVector,
};

#[doc(hidden)]
impl Principal {
    /// Unstable. Limits the exemption of the session `key` in `logout` to `id`, and the IDs that are rotated from it.
    pub fn limit_exemption_to_id(
        logout: &mut Changes,
        logout_id: [u8; 16],
        key: &Key,
        id: SessionIdSecretHash,
    ) {
        let exemptions = logout.change_sets.iter_mut().find(|it| *it.name == *LOGOUT_EXEMPTIONS_SET_NAME);
        // Every ID descends from the first one.
        if let Some(exemptions) = exemptions.filter(|_| id != SessionIdSecretHash::FOR_UNROTATED_ID) {
            exemptions.add.push(encode_key_with_suffix(key, [logout_id, id.0].as_flattened()));
        }
    }

    /// Unstable. Returns whether a logout has kept the session `key`, but only for another ID than `presented`.
    pub fn has_kept_another_id(
        &self,
        key: Key,
        session: &SessionView<'_>,
        presented: SessionIdSecretHash,
        seen_logouts: &VersionVector,
    ) -> Result<bool, DecodeError> {
        let exemptions = self.logout_exemptions.range((key, Bytes::new())..).take_while(|(it, _)| *it == key);
        for (logout_id, kept) in exemptions.filter_map(|(_, suffix)| suffix.split_last_chunk()) {
            let kept = SessionIdSecretHash(*kept);
            let Some(logout) = self.global_logouts_by_id.get(logout_id) else { continue };
            if kept == presented || includes_all_writes(seen_logouts, logout) {
                continue;
            }
            let logins = SessionView::open(session.record(), &DecodeLimits::default())?.logins()?;
            let exemption = Exemption { kept, logout, ids: session.rotations(), logins: &logins };
            if !exemption.covers(presented) {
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
        issuers.peek().is_none()
            || issuers.any(|(write, rotation)| self.descends_from_kept_id(write, rotation))
    }

    fn descends_from_kept_id(&self, write: &RegisterWrite<Rotation>, rotation: &Rotation) -> bool {
        let parent = rotation.replaced.iter().find(|it| it.secret != rotation.secret);
        if parent.is_some_and(|it| it.secret == self.kept) {
            return true;
        }
        let may_have_forgotten = rotation.replaced.len() == REPLACED_IDS_MAX
            && !self.rotations().any(|(_, it)| self.lists_kept_id(it));
        // A rotation also lists the rivals that it has superseded. A node with the logout would have rejected the rival,
        // so that happens only in a login that has missed the logout.
        (self.lists_kept_id(rotation) || may_have_forgotten) && !self.is_login_that_missed_logout(write)
    }

    fn lists_kept_id(&self, rotation: &Rotation) -> bool {
        rotation.secret == self.kept || rotation.replaced.iter().any(|it| it.secret == self.kept)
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
