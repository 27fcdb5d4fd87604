//! Request routing: maps a session to its partition, and ranks nodes by locality and health.

mod health;
mod place;
mod table;

pub(crate) use health::Health;
pub(crate) use place::{Place, first_id};
pub(crate) use table::{Table, TableNode};

#[cfg(test)]
mod tests;
