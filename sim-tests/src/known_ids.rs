//! Tracks the IDs that a session has had. All simulated clients share this knowledge, like the tabs of one
//! browser.

use std::collections::BTreeSet;

use crate::plan::IdChoice;
use crate::record::IdVersion;

/// The IDs of one session that clients have received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KnownIds {
    /// The IDs in the order in which clients received them, oldest first.
    issued: Vec<IdVersion>,
    /// The IDs that a node has rejected because a rotation replaced them.
    rejected: BTreeSet<IdVersion>,
}

impl Default for KnownIds {
    fn default() -> Self {
        Self { issued: vec![IdVersion::Original], rejected: BTreeSet::new() }
    }
}

impl KnownIds {
    /// Records `id` as the newest ID, after a rotation or after the session was created again.
    pub(crate) fn record_issued(&mut self, id: IdVersion) {
        self.issued.retain(|known| *known != id);
        self.issued.push(id);
        self.rejected.remove(&id);
    }

    /// Records that a node rejected `id` as replaced. Clients then prefer the IDs that were not rejected.
    pub(crate) fn record_rejected(&mut self, id: IdVersion) {
        self.rejected.insert(id);
    }

    /// Returns the ID that a request presents for the given choice.
    pub(crate) fn select(&self, choice: IdChoice) -> IdVersion {
        let newest = self.preferred_id();
        match choice {
            IdChoice::Newest => newest,
            IdChoice::Before => {
                self.issued.iter().rev().copied().find(|known| *known != newest).unwrap_or(newest)
            }
            IdChoice::First => IdVersion::Original,
        }
    }

    /// Iterates over all IDs, starting with those that are most likely to be accepted: newest first, with the
    /// rejected IDs last.
    pub(crate) fn iter_by_preference(&self) -> impl Iterator<Item = IdVersion> + '_ {
        let ids_with_status = |is_rejected| {
            self.issued.iter().rev().filter(move |id| self.rejected.contains(id) == is_rejected)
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
        let mut ids = KnownIds::default();
        let newest_and_previous =
            |ids: &KnownIds| (ids.select(IdChoice::Newest), ids.select(IdChoice::Before));
        assert_eq!(newest_and_previous(&ids), (IdVersion::Original, IdVersion::Original));
        ids.record_issued(IdVersion::FromRotation(3));
        ids.record_issued(IdVersion::FromRotation(5));
        assert_eq!(newest_and_previous(&ids), (IdVersion::FromRotation(5), IdVersion::FromRotation(3)));
        assert_eq!(ids.select(IdChoice::First), IdVersion::Original);
        ids.record_rejected(IdVersion::FromRotation(5));
        assert_eq!(newest_and_previous(&ids), (IdVersion::FromRotation(3), IdVersion::FromRotation(5)));
        ids.record_rejected(IdVersion::FromRotation(3));
        ids.record_rejected(IdVersion::Original);
        assert_eq!(ids.select(IdChoice::Newest), IdVersion::FromRotation(5), "none is left");
        ids.record_issued(IdVersion::Original);
        assert_eq!(ids.select(IdChoice::Newest), IdVersion::Original, "it was created anew");
    }
}
