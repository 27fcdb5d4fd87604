//! Keeps a login subject to its user's logouts when it moves to another key.
//!
//! `RENAME` is how Spring renews a session's ID. As a new login, the new key would escape a concurrent logout, and
//! count twice toward the session limit.

use std::collections::{BTreeMap, BTreeSet};

use crdts::CvRDT;
use sojourn_base::status::Failure;
use sojourn_model::command::{RedisKeyAction, RedisKeyWrite};
use sojourn_model::session::{Key, SessionView, VersionVector};

use super::key_state::TransactionKeyState;
use super::{RedisKeyService, RedisKeyStatus};
use crate::coordinator::{PrincipalName, RedisLoginId};

/// A login that continues the login of a key that the same transaction deletes or gives to another user, or of the same key in Redis.
#[derive(Clone, Debug)]
pub(super) struct MovedLogin {
    pub(super) previous_key: Key,
    /// The global logouts that the previous key has survived.
    pub(super) seen_logouts: VersionVector,
}

/// A transaction's moved logins, by their new keys.
pub(super) type MovedLogins = BTreeMap<Key, MovedLogin>;

impl RedisKeyService {
    /// Pairs the logins in `writes` with the keys that the same users leave, and gives them their original times and IDs.
    /// Returns `None` if such a key has been logged out since its status was read.
    pub(super) async fn find_moved_logins(
        &self,
        namespace: &str,
        keys: &[TransactionKeyState],
        statuses: &[RedisKeyStatus],
        writes: &mut [(usize, RedisKeyWrite)],
    ) -> Result<Option<MovedLogins>, Failure> {
        let coordinator = &self.coordinator;
        let mut deleted_by_user = BTreeMap::<_, Vec<_>>::new();
        for (index, write) in writes.iter() {
            let deleted = &keys[*index];
            let next_login = write.changes.set_auth.as_ref();
            if (matches!(write.action, RedisKeyAction::Delete { .. }) || next_login.is_some())
                && matches!(statuses[*index], RedisKeyStatus::Live { .. })
                && let Some(auth) = SessionView::open(&deleted.encoded_record, &coordinator.decode_limits)?
                    .into_auth_state()?
                && !auth.attributed_user().is_empty()
                && next_login.is_none_or(|next| next.attributed_user() != auth.attributed_user())
            {
                // A key that its user has left continues only as such, and never as a login.
                let user = (auth.attributed_user().to_owned(), auth.principal.is_empty());
                deleted_by_user.entry(user).or_default().push((deleted, auth));
            }
        }
        let mut moved = MovedLogins::new();
        for (index, write) in writes {
            let Some(auth) = &mut write.changes.set_auth else { continue };
            let user = (auth.attributed_user().to_owned(), auth.principal.is_empty());
            let Some((deleted, previous)) = deleted_by_user.get_mut(&user).and_then(Vec::pop) else {
                continue;
            };
            // The previous key may be exempt from a logout that its login does not cover. Checking it after reading the
            // logouts proves that it has survived all of them.
            let name = PrincipalName { namespace, principal: &user.0 };
            let mut seen_logouts = coordinator.principals().load_global_logouts(name).await?;
            if coordinator
                .find_denial_reason(deleted.record_key, &deleted.encoded_record, write.now_ms)
                .await?
                .is_some()
            {
                return Ok(None);
            }
            seen_logouts.merge(previous.epoch_seen);
            auth.auth_time_ms = previous.auth_time_ms;
            let view = SessionView::open(&deleted.encoded_record, &coordinator.decode_limits)?;
            // Readers expect the ID in the first method.
            let id = RedisLoginId::from_record(deleted.record_key, view)?;
            auth.methods.splice(..0, id.map(|id| id.to_method()));
            moved.insert(
                keys[*index].record_key,
                MovedLogin { previous_key: deleted.record_key, seen_logouts },
            );
        }
        Ok(Some(moved))
    }
}

/// Returns the moved logins whose new or previous keys are among `keys`.
pub(super) fn select(moved: &MovedLogins, keys: impl IntoIterator<Item = Key>) -> MovedLogins {
    if moved.is_empty() {
        return MovedLogins::new();
    }
    let keys: BTreeSet<Key> = keys.into_iter().collect();
    moved
        .iter()
        .filter(|(key, login)| keys.contains(key) || keys.contains(&login.previous_key))
        .map(|(key, login)| (*key, login.clone()))
        .collect()
}
