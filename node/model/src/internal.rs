//! Unstable. What only Sojourn's own crates may use. No release freezes it.

pub use crate::session::codec::ending::EndingPrefix;
pub use crate::session::last_user::names_last_user;
use crate::session::retention::RETENTION_AFTER_LAST_USE_MS;
pub use crate::step::adoption::build_adopted_session;

#[cfg(any(test, feature = "injected-bugs"))]
pub mod injected_bugs {
    pub use crate::bug_injection::*;
}

pub mod admission {
    pub use crate::directory::admission::*;
}

pub mod erasure {
    pub use crate::directory::erasure::*;
}

pub mod last_backup {
    pub use crate::directory::last_backup::*;
}

pub mod attempts {
    pub use crate::session::attempts::*;
}

pub mod list_shard {
    pub use crate::directory::list_shard::*;
}

pub mod scan_progress {
    pub use crate::directory::scan_progress::*;
}

pub mod vacancy {
    pub use crate::directory::vacancy::*;
}

pub mod early_collection {
    pub use crate::session::early_collection::{RETENTION_AFTER_LAPSE_MS, date_key_creation};
}

pub mod login_history {
    pub use crate::directory::login_history::*;
}

pub mod imported_policy {
    pub use crate::directory::policy::imported::*;
}

pub mod carry_over {
    pub use crate::session::carry_over::*;
}

pub mod late_delete {
    pub use crate::session::late_delete::*;
}

pub mod redating {
    pub use crate::session::redating::*;
}

pub mod redis_login {
    pub use crate::directory::provider_claim::claims_of_redis_login;
    pub use crate::session::redis_login::*;
}

pub mod staged {
    pub use crate::session::codec::staged::*;
}

pub mod ttl_refresh {
    pub use crate::session::ttl_refresh::*;
}

pub mod versions {
    pub use crate::session::versions::*;
}

/// Returns whether a disk that was last used at `used_ms` is older than the retention period. A new disk has
/// the time 0.
#[must_use]
pub fn is_older_than_retention(used_ms: u64, now_ms: u64) -> bool {
    used_ms > 0 && now_ms.saturating_sub(used_ms) > RETENTION_AFTER_LAST_USE_MS
}
