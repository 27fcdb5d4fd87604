//! Separates a user's restored logins from this cluster's own.

use super::{
    LOGOUT_EXEMPTIONS_SET_NAME, Principal, USER_SESSIONS_SET_NAME, build_set_changes, encode_key_with_suffix,
    find_set_members_by_name,
};
use crate::command::Changes;
use crate::directory::SessionListEntry;
use crate::session::{Key, Origin, Session};

impl Principal {
    /// Unstable. Returns the logins that this cluster added to `list`. A restored login that has not seen a logout from
    /// its own cluster was ended by that logout.
    #[doc(hidden)]
    pub fn local_logins(list: &Session) -> impl Iterator<Item = SessionListEntry> {
        logins(list, |origin| !origin.is_from_another_cluster())
    }

    /// Unstable. Returns the changes that exempt `sessions` from the logouts in `imported`, or `None` if they already are.
    /// `self` is this cluster's copy of that record.
    #[doc(hidden)]
    #[must_use]
    pub fn exempt_from_imported_logouts(&self, imported: &Session, sessions: &[Key]) -> Option<Changes> {
        let imported = Self::from_records([imported]);
        let exemptions: Vec<_> = sessions
            .iter()
            .flat_map(|key| imported.restored_logouts().map(move |(logout, ..)| (*key, logout.clone())))
            .filter(|exemption| !self.logout_exemptions.contains(exemption))
            .map(|(key, logout)| encode_key_with_suffix(&key, &logout))
            .collect();
        (!exemptions.is_empty())
            .then(|| build_set_changes([(LOGOUT_EXEMPTIONS_SET_NAME, exemptions, Vec::new())]))
    }

    /// Unstable. Returns the sessions that another cluster added to `list`.
    #[doc(hidden)]
    pub fn restored_sessions(list: &Session) -> impl Iterator<Item = Key> {
        logins(list, Origin::is_from_another_cluster).map(|login| login.key)
    }
}

fn logins(list: &Session, is_wanted_writer: fn(Origin) -> bool) -> impl Iterator<Item = SessionListEntry> {
    let members = list.body().and_then(|body| find_set_members_by_name(body, USER_SESSIONS_SET_NAME));
    members.into_iter().flatten().filter_map(move |(member, presence)| {
        let (_, additions) = presence.all_and_unremoved_add_vectors();
        let is_wanted = additions.dots.keys().copied().any(is_wanted_writer);
        SessionListEntry::decode(member).filter(|_| is_wanted)
    })
}
