//! Principals: who is logged in where, and whether a login still holds.

mod cache;
mod login;
mod records;
mod sessions;
mod sessions_max;
mod standing;

pub(super) use login::{Login, check_device};
pub(super) use records::{PolicyInForce, Records};
pub use sessions::{ListedSession, PrincipalName};
pub(crate) use standing::Facts;
