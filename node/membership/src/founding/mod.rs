//! How a node comes into its cluster, which is founded once.
//!
//! A founder with an empty disk cannot tell a new cluster from one that it has forgotten. So it
//! asks its seeds, and listens to whoever calls it: each member that has lost it does so at least
//! once a second (`addresses`).

mod decision;
mod enter;
mod lobby;

pub(super) use self::enter::{Entry, enter};
pub use self::lobby::Lobby;
pub(super) use self::lobby::STARTING;
