//! The changes that keep a principal's records bounded.

use bytes::Bytes;

use super::{
    LOGOUT_EXEMPTIONS_SET_NAME, Principal, USER_SESSIONS_SET_NAME, build_set_changes, encode_key_with_suffix,
};
use crate::command::Changes;
use crate::directory::SessionListEntry;
use crate::directory::erasure_marker::is_erasure;
use crate::session::Key;
use crate::session::epoch::GLOBAL_LOGOUTS_SET_NAME;

#[doc(hidden)]
impl Principal {
    /// Returns the changes for a global logout that leaves the session list unchanged.
    ///
    /// The new logout ends every session that an earlier one does, except for `exempt_session`. The caller may
    /// therefore set `replaces_earlier` if that session has survived this principal's logouts.
    #[must_use]
    pub fn add_global_logout(
        &self,
        logout_id: [u8; 16],
        exempt_session: Option<&Key>,
        replaces_earlier: bool,
    ) -> Changes {
        let mut changes = self.log_out_everywhere(logout_id, exempt_session);
        changes.change_sets.retain(|change| *change.name != *USER_SESSIONS_SET_NAME);
        if replaces_earlier {
            // An erasure stays, because its sweep must still recognize the sessions that it covers.
            changes.change_sets.extend(self.remove_logouts(|logout| !is_erasure(logout)).change_sets);
        }
        changes
    }

    /// Returns the changes that remove the selected logouts and their exemptions.
    pub(in crate::directory) fn remove_logouts(&self, is_selected: fn(&Bytes) -> bool) -> Changes {
        let logouts = self.global_logouts_by_id.keys().filter(|logout| is_selected(logout));
        let exemptions = self
            .logout_exemptions
            .iter()
            .filter(|(_, logout)| is_selected(logout))
            .map(|(key, logout)| encode_key_with_suffix(key, logout));
        build_set_changes([
            (GLOBAL_LOGOUTS_SET_NAME, Vec::new(), logouts.cloned().collect()),
            (LOGOUT_EXEMPTIONS_SET_NAME, Vec::new(), exemptions.collect()),
        ])
    }

    /// Returns the changes that remove `entries` from the session list.
    pub fn unlist<'a>(entries: impl IntoIterator<Item = &'a SessionListEntry>) -> Changes {
        build_set_changes([(
            USER_SESSIONS_SET_NAME,
            Vec::new(),
            entries.into_iter().map(SessionListEntry::encode).collect(),
        )])
    }

    /// Unstable. Returns the changes that add `entries` to the session list.
    #[doc(hidden)]
    pub fn list<'a>(entries: impl IntoIterator<Item = &'a SessionListEntry>) -> Changes {
        build_set_changes([(
            USER_SESSIONS_SET_NAME,
            entries.into_iter().map(SessionListEntry::encode).collect(),
            Vec::new(),
        )])
    }

    /// Unstable. Returns a session's latest entry, even if the session has ended.
    #[doc(hidden)]
    #[must_use]
    pub fn entry(&self, key: &Key) -> Option<&SessionListEntry> {
        self.sessions_by_key.get(key)
    }

    /// Returns all entries of the session list, including those of sessions that have ended.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = &SessionListEntry> {
        self.sessions_by_key.values()
    }

    /// Returns whether the list's record marks a session as ended, as data format 7 did instead of removing it.
    #[must_use]
    pub fn has_ended_by_name(&self, key: &Key) -> bool {
        self.session_end_reasons.contains_key(key)
    }
}
