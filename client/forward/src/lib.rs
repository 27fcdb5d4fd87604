//! Delivers a namespace's change feed to a destination, at least once.
