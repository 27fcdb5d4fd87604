//! Manages principals: their session lists, session limits and logouts, including those from identity providers.

mod cache;
mod login;
mod provider_logouts;
mod records;
mod session_limit;
mod sessions;

pub(super) use login::{PendingLogin, PendingSessionLimitEviction, SessionListEntryId, check_device_name};
pub use provider_logouts::LogoutToken;
pub(super) use records::{EffectivePolicy, PrincipalAndPolicyReader, PrincipalDataToLoad};
pub use sessions::{ListedSession, PrincipalName};
