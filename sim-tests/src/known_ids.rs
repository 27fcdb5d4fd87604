//! Tracks the session IDs that one session has had, because each rotation gives it a new ID. All simulated
//! clients share this knowledge, like the tabs of one browser.

use std::collections::BTreeSet;

use crate::internal::plan::SessionIdChoice;
use crate::internal::record::SessionIdVersion;

/// The current and former IDs of one session that the simulated clients have received in responses. A session
/// gets a new ID at each ID rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KnownSessionIds {
    /// The session's IDs in the order in which clients received them, oldest first.
    issued_ids: Vec<SessionIdVersion>,
    /// The session IDs that a node has rejected because a newer ID had replaced them.
    rejected_ids: BTreeSet<SessionIdVersion>,
}

impl Default for KnownSessionIds {
    fn default() -> Self {
        Self { issued_ids: vec![SessionIdVersion::Original], rejected_ids: BTreeSet::new() }
    }
}

impl KnownSessionIds {
    /// Records `id` as the session's newest ID, after the ID was rotated or the session was created again.
    pub(crate) fn record_issued_id(&mut self, id: SessionIdVersion) {
        self.issued_ids.retain(|known| *known != id);
        self.issued_ids.push(id);
        self.rejected_ids.remove(&id);
    }

    /// Records that a node rejected `id` because a newer ID had replaced it. Clients then prefer the IDs that
    /// were not rejected.
    pub(crate) fn record_rejected_id(&mut self, id: SessionIdVersion) {
        self.rejected_ids.insert(id);
    }

    /// Returns the session ID that a request should send: the newest, the previous or the original ID,
    /// depending on `choice`.
    pub(crate) fn select_id(&self, choice: SessionIdChoice) -> SessionIdVersion {
        let newest = self.most_likely_valid_id();
        match choice {
            SessionIdChoice::Newest => newest,
            SessionIdChoice::Previous => {
                self.issued_ids.iter().rev().copied().find(|known| *known != newest).unwrap_or(newest)
            }
            SessionIdChoice::First => SessionIdVersion::Original,
        }
    }

    /// Iterates over the session's IDs, from most to least likely to be accepted. IDs that no node has
    /// rejected come first, and each group is ordered newest first.
    pub(crate) fn iter_most_likely_valid_first(&self) -> impl Iterator<Item = SessionIdVersion> + '_ {
        let ids_with_status = |is_rejected| {
            self.issued_ids.iter().rev().filter(move |id| self.rejected_ids.contains(id) == is_rejected)
        };
        ids_with_status(false).chain(ids_with_status(true)).copied()
    }

    fn most_likely_valid_id(&self) -> SessionIdVersion {
        self.iter_most_likely_valid_first().next().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_newest_id_that_was_not_rejected() {
        let mut ids = KnownSessionIds::default();
        let newest_and_previous = |ids: &KnownSessionIds| {
            (ids.select_id(SessionIdChoice::Newest), ids.select_id(SessionIdChoice::Previous))
        };
        assert_eq!(newest_and_previous(&ids), (SessionIdVersion::Original, SessionIdVersion::Original));
        ids.record_issued_id(SessionIdVersion::FromRotation(3));
        ids.record_issued_id(SessionIdVersion::FromRotation(5));
        assert_eq!(
            newest_and_previous(&ids),
            (SessionIdVersion::FromRotation(5), SessionIdVersion::FromRotation(3))
        );
        assert_eq!(ids.select_id(SessionIdChoice::First), SessionIdVersion::Original);
        ids.record_rejected_id(SessionIdVersion::FromRotation(5));
        assert_eq!(
            newest_and_previous(&ids),
            (SessionIdVersion::FromRotation(3), SessionIdVersion::FromRotation(5))
        );
        ids.record_rejected_id(SessionIdVersion::FromRotation(3));
        ids.record_rejected_id(SessionIdVersion::Original);
        assert_eq!(
            ids.select_id(SessionIdChoice::Newest),
            SessionIdVersion::FromRotation(5),
            "the newest ID must be used if all were rejected"
        );
        ids.record_issued_id(SessionIdVersion::Original);
        assert_eq!(
            ids.select_id(SessionIdChoice::Newest),
            SessionIdVersion::Original,
            "a recreated session must use its original ID"
        );
    }
}
