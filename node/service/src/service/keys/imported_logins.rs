//! Keeps the sessions that `sojourn import redis` brings subject to all of their users' logouts.
//!
//! Redis does not know these logouts, so even a key that is newer than one may be the renewal of a session that it ended.

use sojourn_base::status::Failure;
use sojourn_model::command::{Changes, RedisKeyAction, RedisKeyWrite, TtlChange};
use sojourn_model::internal::admission::IMPORTED_LOGIN_TIME_MS;
use sojourn_model::session::{AuthState, VersionVector};

use super::RedisKeyService;
use super::key_state::TransactionKeyState;
use super::moved_logins::{MovedLogin, MovedLogins};

pub(super) fn imported_login(write: &RedisKeyWrite) -> Option<&AuthState> {
    write
        .changes
        .set_auth
        .as_ref()
        .filter(|it| it.auth_time_ms == IMPORTED_LOGIN_TIME_MS && !it.principal.is_empty())
}

impl RedisKeyService {
    /// Replaces the imports of ended sessions with deletes, so that they store no erased data and evict no other session.
    /// Returns the remaining logins, which their owners must not take for new ones.
    pub(super) async fn admit_imported_logins(
        &self,
        namespace: &str,
        keys: &[TransactionKeyState],
        writes: &mut [(usize, RedisKeyWrite)],
    ) -> Result<MovedLogins, Failure> {
        let mut admitted = MovedLogins::new();
        for (index, write) in writes {
            let Some(login) = imported_login(write) else { continue };
            let key = keys[*index].record_key;
            if self.coordinator.is_unproven_login_ended(namespace, key, login).await? {
                write.action =
                    RedisKeyAction::Delete { namespace: namespace.into(), allows_recreating_key: true };
                write.changes = Changes::default();
                write.ttl_change = TtlChange::Keep;
            } else {
                admitted.insert(key, MovedLogin { previous_key: key, seen_logouts: VersionVector::new() });
            }
        }
        Ok(admitted)
    }
}
