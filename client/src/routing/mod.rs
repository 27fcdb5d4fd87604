//! Request routing: maps a session to its partition, and ranks nodes by locality and health.

mod health;
mod locator;
mod table;

pub(crate) use health::NodeHealth;
pub(crate) use locator::{RouteTarget, pre_rotation_session_id};
pub(crate) use table::{NodeIdentity, RoutingTable};

#[cfg(test)]
mod tests;
