//! Manages principals: their session lists, session limits and logouts.

mod cache;
mod login;
mod records;
mod sessions;
mod sessions_max;

pub(super) use login::{Eviction, Listing, Login, check_device};
pub(super) use records::{PolicyInForce, Records, Scope};
pub use sessions::{ListedSession, PrincipalName};
