//! Manages principals: their session lists, session limits and logouts.

mod cache;
mod login;
mod records;
mod session_limit;
mod sessions;

pub(super) use login::{Eviction, Listing, PendingLogin, check_device};
pub(super) use records::{DirectoryReader, EffectivePolicy, PrincipalScope};
pub use sessions::{ListedSession, PrincipalName};
