//! The data model: what a session is, how it changes and merges, and which nodes store it.
//!
//! | module | responsibility |
//! |---|---|
//! | [`session`] | The session CRDT, with its merge function and encoding. |
//! | [`command`], [`step`] | The writes that a session accepts, and the function that applies one. |
//! | [`validate`] | Checks of client input and replicated state, which run before anything changes. |
//! | [`directory`] | Principals and policies, stored as records in the global partition. |
//! | [`feed`] | Derives change feed events from log entries. |
//! | [`placement`] | Assigns partitions to nodes. |
//! | [`tokens`] | Signed access tokens and the rotation of their signing keys. |
//!
//! # Invariants
//! - The crate is pure. It uses no clock, randomness, task or I/O, and does not depend on hash map order.
//! - Merging is commutative, associative and idempotent, so replicas that have the same writes have the same state.
//! - A revocation wins over every other write, whenever and wherever that write was made.
//!
//! Start with `session/state.rs`, and then read `step/mod.rs`.

#[cfg(any(test, feature = "injected-bugs"))]
mod bug_injection;
pub mod command;
mod compat;
pub mod directory;
pub mod feed;
#[doc(hidden)]
pub mod internal;
pub mod placement;
pub mod session;
pub mod step;
pub mod tokens;
pub mod validate;

#[cfg(feature = "injected-bugs")]
pub use compat::injected_bugs;

/// Evaluates to whether the named injected bug is active on this thread.
#[cfg(feature = "injected-bugs")]
#[macro_export]
macro_rules! injected_bug {
    ($bug:ident) => {
        $crate::internal::injected_bugs::is_active($crate::internal::injected_bugs::InjectedBug::$bug)
    };
}

/// Evaluates to `false`. Without the `injected-bugs` feature, the compiler removes the code of every injected bug.
#[cfg(not(feature = "injected-bugs"))]
#[macro_export]
macro_rules! injected_bug {
    ($bug:ident) => {
        false
    };
}
