//! The reserved set, in which a record of data format 8 stores its own metadata.
//!
//! Clients cannot use the empty name, and no member of this set is ever present. Reusing a set's encoding keeps
//! the record grammar and the released types unchanged.

use super::{LiveSessionBody, Members, SessionFieldName};

/// The name of the reserved set. It sorts before all other sets.
pub(crate) const RESERVED_SET: &str = "";

impl LiveSessionBody {
    pub(crate) fn reserved_set(&self) -> Option<&Members> {
        self.sets.get(RESERVED_SET)
    }

    pub(crate) fn reserved_set_mut(&mut self) -> &mut Members {
        self.sets.entry(RESERVED_SET.into()).or_default()
    }

    /// Returns the sets that clients have written.
    pub(crate) fn client_sets(&self) -> impl Iterator<Item = (&SessionFieldName, &Members)> {
        self.sets.iter().filter(|(name, _)| ***name != *RESERVED_SET)
    }

    /// Returns whether a node of data format 7 would merge this state incorrectly.
    #[doc(hidden)]
    #[must_use]
    pub fn needs_format_8(&self) -> bool {
        self.reserved_set().is_some()
    }
}
