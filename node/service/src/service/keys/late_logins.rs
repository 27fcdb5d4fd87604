//! Keeps a login subject to its user's logouts when it is recorded late.
//!
//! A key may have been stored before Sojourn could read its user. If its next write counted as a new login, it would
//! escape every global logout until then.

use sojourn_base::status::Failure;
use sojourn_model::command::{RedisKeyAction, RedisKeyWrite};
use sojourn_model::session::{AuthState, SessionView};

use super::RedisKeyService;
use crate::coordinator::PrincipalName;

/// Returns the write's login if the key already had that user. The time of such a login is unknown.
fn late_login(write: &RedisKeyWrite) -> Option<&AuthState> {
    let is_update = matches!(write.action, RedisKeyAction::Update);
    write.changes.set_auth.as_ref().filter(|auth| is_update && auth.auth_time_ms == 0)
}

impl RedisKeyService {
    /// Returns whether `write` records a late login whose user has had a global logout since the key's creation.
    pub(super) async fn is_logged_out_late_login(
        &self,
        write: &RedisKeyWrite,
        key: Option<&SessionView<'_>>,
    ) -> Result<bool, Failure> {
        let Some((auth, key)) = late_login(write).zip(key) else { return Ok(false) };
        let name = PrincipalName { namespace: key.namespace(), principal: &auth.principal };
        Box::pin(self.coordinator.principals().has_global_logout_since(name, key.created().wall_ms())).await
    }
}
