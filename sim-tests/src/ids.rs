//! Tracks the IDs that a session has had. All simulated clients share this knowledge, like the tabs of one
//! browser.

use std::collections::BTreeSet;

use crate::plan::Shows;
use crate::record::IdName;

/// The IDs of one session that clients have received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KnownIds {
    /// The IDs in the order in which clients received them, oldest first.
    given: Vec<IdName>,
    /// The IDs that a node has rejected because a rotation replaced them.
    refused: BTreeSet<IdName>,
}

impl Default for KnownIds {
    fn default() -> Self {
        Self { given: vec![IdName::First], refused: BTreeSet::new() }
    }
}

impl KnownIds {
    /// Records `id` as the newest ID, after a rotation or after the session was created again.
    pub(crate) fn give(&mut self, id: IdName) {
        self.given.retain(|known| *known != id);
        self.given.push(id);
        self.refused.remove(&id);
    }

    /// Records that a node rejected `id` as replaced. Clients then prefer the IDs that were not rejected.
    pub(crate) fn refuse(&mut self, id: IdName) {
        self.refused.insert(id);
    }

    /// Returns the ID that a request presents for the given choice.
    pub(crate) fn shown(&self, which: Shows) -> IdName {
        let newest = self.newest();
        match which {
            Shows::Newest => newest,
            Shows::Before => {
                self.given.iter().rev().copied().find(|known| *known != newest).unwrap_or(newest)
            }
            Shows::First => IdName::First,
        }
    }

    /// Iterates over all IDs, starting with those that are most likely to be accepted: newest first, with the
    /// rejected IDs last.
    pub(crate) fn likeliest_first(&self) -> impl Iterator<Item = IdName> + '_ {
        let of = |refused| self.given.iter().rev().filter(move |id| self.refused.contains(id) == refused);
        of(false).chain(of(true)).copied()
    }

    fn newest(&self) -> IdName {
        self.likeliest_first().next().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_is_refused_takes_the_id_that_another_was_given() {
        let mut ids = KnownIds::default();
        let both = |ids: &KnownIds| (ids.shown(Shows::Newest), ids.shown(Shows::Before));
        assert_eq!(both(&ids), (IdName::First, IdName::First));
        ids.give(IdName::Of(3));
        ids.give(IdName::Of(5));
        assert_eq!(both(&ids), (IdName::Of(5), IdName::Of(3)));
        assert_eq!(ids.shown(Shows::First), IdName::First);
        ids.refuse(IdName::Of(5));
        assert_eq!(both(&ids), (IdName::Of(3), IdName::Of(5)));
        ids.refuse(IdName::Of(3));
        ids.refuse(IdName::First);
        assert_eq!(ids.shown(Shows::Newest), IdName::Of(5), "none is left");
        ids.give(IdName::First);
        assert_eq!(ids.shown(Shows::Newest), IdName::First, "it was created anew");
    }
}
