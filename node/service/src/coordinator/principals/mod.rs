//! Manages principals: their session lists, session limits and logouts, including those from identity providers.

mod cache;
mod history;
mod import;
mod late_logins;
pub(super) mod list;
mod list_records;
mod list_writes;
pub(super) mod logged_out_sessions;
mod login;
mod login_clock;
mod logout;
mod name;
mod provider_logouts;
mod records;
mod renamed_entry;
mod session_limit;
mod sessions;

use sojourn_storage::engine::Engine;

use crate::coordinator::RequestCoordinator;

pub(crate) use super::pending::DisplacedSessions;
pub(super) use super::pending::{ListedLogin, PendingLogin, SessionListEntryId};
pub(crate) use history::LoginState;
pub(crate) use list::{is_left_by_logout, is_logged_out_remainder};
pub(super) use login::check_device_name;
pub(super) use login_clock::LoginClock;
pub use logout::GlobalLogoutOutcome;
pub use name::PrincipalName;
pub use provider_logouts::LogoutToken;
pub(super) use records::{EffectivePolicy, PrincipalAndPolicyReader, PrincipalDataToLoad};
pub(crate) use renamed_entry::device_name;
pub use sessions::ListedSession;

/// Maintains the principals' session lists, and applies their session limits and logouts.
#[derive(Clone, Copy)]
pub struct Principals<'c> {
    coordinator: &'c RequestCoordinator,
    engine: &'c Engine,
    login_clock: &'c LoginClock,
}

impl RequestCoordinator {
    /// Unstable.
    #[doc(hidden)]
    pub fn principals(&self) -> Principals<'_> {
        Principals { coordinator: self, engine: &self.engine, login_clock: &self.login_clock }
    }
}
