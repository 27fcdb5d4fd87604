//! Manages principals: their session lists, session limits and logouts.

mod cache;
mod login;
mod records;
mod session_limit;
mod sessions;

pub(super) use login::{PendingLogin, PendingSessionLimitEviction, SessionListEntryId, check_device_name};
pub(super) use records::{EffectivePolicy, PrincipalAndPolicyReader, PrincipalDataToLoad};
pub use sessions::{ListedSession, PrincipalName};
