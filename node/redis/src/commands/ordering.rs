//! Decides which of a connection's pipelined requests on different keys must keep their order.
//!
//! Each wait costs a round trip between nodes, and some clients send all of an application's requests on one connection.
//! Independent requests therefore run concurrently, but nothing leaves the section that a lock protects.
//!
//! This module is pure: it uses no clock, randomness or I/O.

/// How a request is ordered. On its own keys, a write waits for all earlier requests, and a read for the writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Access {
    #[default]
    Read,
    /// Libraries send one with every request, so it waits for no other write except `Acquire`.
    TtlChange,
    Command,
    /// A command that may take a lock.
    Acquire,
    /// A delete that may release a lock.
    Release,
    Script,
    Multi,
}

impl Access {
    pub(crate) fn is_write(self) -> bool {
        self != Self::Read
    }

    /// Returns whether this request must finish before `later` starts, although they share no key.
    #[inline]
    pub(crate) fn must_precede(self, later: Self) -> bool {
        use Access::{Acquire, Command, Multi, Read, Release, Script, TtlChange};
        match (self, later) {
            (Acquire, _) => later != Acquire,
            (TtlChange, Release | Multi) => true,
            (Read | TtlChange, _)
            | (_, Read | TtlChange)
            | (Command | Release, Command | Acquire)
            | (Release, Release)
            | (Script, Script) => false,
            _ => true,
        }
    }
}
