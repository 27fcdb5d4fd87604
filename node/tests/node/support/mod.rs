//! Shared fixtures and helpers for the node integration tests.

mod authority;
pub(crate) mod daemon;
pub(crate) mod nodes;

pub(crate) use authority::TestCa;
