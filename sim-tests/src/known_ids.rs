//! Tracks the session IDs that one session has had, because each rotation gives it a new ID. All simulated
//! clients share this knowledge, like the tabs of one browser.

use std::collections::BTreeSet;

use crate::plan::IdChoice;
use crate::record::IdVersion;

/// The current and former IDs of one session that the simulated clients have received in responses. A session
/// gets a new ID at each ID rotation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KnownSessionIds {
    /// The session's IDs in the order in which clients received them, oldest first.
    issued_ids: Vec<IdVersion>,
    /// The session IDs that a node has rejected because a newer ID had replaced them.
    rejected_ids: BTreeSet<IdVersion>,
}

impl Default for KnownSessionIds {
    fn default() -> Self {
        Self { issued_ids: vec![IdVersion::Original], rejected_ids: BTreeSet::new() }
    }
}

impl KnownSessionIds {
    /// Records `id` as the session's newest ID, after the ID was rotated or the session was created again.
    pub(crate) fn record_issued(&mut self, id: IdVersion) {
        self.issued_ids.retain(|known| *known != id);
        self.issued_ids.push(id);
        self.rejected_ids.remove(&id);
    }

    /// Records that a node rejected `id` because a newer ID had replaced it. Clients then prefer the IDs that
    /// were not rejected.
    pub(crate) fn record_rejected(&mut self, id: IdVersion) {
        self.rejected_ids.insert(id);
    }

    /// Returns the session ID that a request should send: the newest, the previous or the original ID,
    /// depending on `choice`.
    pub(crate) fn select_id(&self, choice: IdChoice) -> IdVersion {
        let newest = self.preferred_id();
        match choice {
            IdChoice::Newest => newest,
            IdChoice::Before => {
                self.issued_ids.iter().rev().copied().find(|known| *known != newest).unwrap_or(newest)
            }
            IdChoice::First => IdVersion::Original,
        }
    }

    /// Iterates over the session's IDs, from most to least likely to be accepted. IDs that no node has
    /// rejected come first, and each group is ordered newest first.
    pub(crate) fn iter_by_preference(&self) -> impl Iterator<Item = IdVersion> + '_ {
        let ids_with_status = |is_rejected| {
            self.issued_ids.iter().rev().filter(move |id| self.rejected_ids.contains(id) == is_rejected)
        };
        ids_with_status(false).chain(ids_with_status(true)).copied()
    }

    fn preferred_id(&self) -> IdVersion {
        self.iter_by_preference().next().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_newest_id_that_was_not_rejected() {
        let mut ids = KnownSessionIds::default();
        let newest_and_previous =
            |ids: &KnownSessionIds| (ids.select_id(IdChoice::Newest), ids.select_id(IdChoice::Before));
        assert_eq!(newest_and_previous(&ids), (IdVersion::Original, IdVersion::Original));
        ids.record_issued(IdVersion::FromRotation(3));
        ids.record_issued(IdVersion::FromRotation(5));
        assert_eq!(newest_and_previous(&ids), (IdVersion::FromRotation(5), IdVersion::FromRotation(3)));
        assert_eq!(ids.select_id(IdChoice::First), IdVersion::Original);
        ids.record_rejected(IdVersion::FromRotation(5));
        assert_eq!(newest_and_previous(&ids), (IdVersion::FromRotation(3), IdVersion::FromRotation(5)));
        ids.record_rejected(IdVersion::FromRotation(3));
        ids.record_rejected(IdVersion::Original);
        assert_eq!(
            ids.select_id(IdChoice::Newest),
            IdVersion::FromRotation(5),
            "the newest ID must be used if all were rejected"
        );
        ids.record_issued(IdVersion::Original);
        assert_eq!(
            ids.select_id(IdChoice::Newest),
            IdVersion::Original,
            "a recreated session must use its original ID"
        );
    }
}
