//! Keeps users' session lists in step with the keys that a commit writes.

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::command::{RedisKeyAction, RedisKeyCreationCause, RedisKeyWrite};
use sojourn_model::internal::versions::NEVER_RULE_CODE;
use sojourn_model::session::{AuthState, Key, SessionView};

use crate::coordinator::{Deadline, DisplacedSessions};
use crate::service::keys::ended_logins::EndedLogin;
use crate::service::keys::moved_logins::MovedLogin;
use crate::service::keys::{RedisKeyService, UnacknowledgedWrites};

/// The changes to other records that follow a commit.
#[derive(Default)]
pub(super) struct LoginFollowUps {
    pub(super) ended: Vec<EndedLogin>,
    pub(super) displaced: Vec<DisplacedSessions>,
}

impl LoginFollowUps {
    pub(super) fn is_empty(&self) -> bool {
        self.ended.is_empty() && self.displaced.is_empty()
    }
}

impl RedisKeyService {
    /// Returns the markers that a reply must [wait for](Self::wait_for_markers).
    pub(super) async fn follow_up_logins(
        &self,
        namespace: &str,
        logins: LoginFollowUps,
        deadline: Deadline,
    ) -> UnacknowledgedWrites {
        let mut markers = UnacknowledgedWrites::default();
        if !logins.ended.is_empty() {
            markers = self.record_ended_logins(namespace, logins.ended, deadline).await;
        }
        for sessions in logins.displaced {
            Box::pin(self.coordinator.principals().evict_displaced_sessions(sessions, deadline)).await;
        }
        markers
    }

    /// If a Redis key stores a logged-in user's session, adds the key to that user's session list, or renews
    /// its entry. Call this before applying `write`, so that a crash cannot leave a valid session unlisted.
    ///
    /// If `write` ends the previous login, returns that login. The caller removes its list entry after the
    /// write, and evicts the displaced sessions.
    pub(super) async fn update_session_list_before_write(
        &self,
        namespace: &str,
        key: Key,
        record: &Bytes,
        write: &mut RedisKeyWrite,
        moved: Option<&MovedLogin>,
        deadline: Deadline,
    ) -> Result<(Option<AuthState>, Option<DisplacedSessions>), Failure> {
        let coordinator = &self.coordinator;
        let view = (!record.is_empty())
            .then(|| SessionView::open(record, &coordinator.decode_limits))
            .transpose()?;
        let previous_login = view.clone().map(SessionView::into_auth_state).transpose()?.flatten();
        // This login stays unlisted, and has seen no logouts, so they end it.
        if self.is_logged_out_late_login(write, view.as_ref()).await? {
            return Ok((previous_login, None));
        }
        let deadline_ms = match (&write.action, &view) {
            (RedisKeyAction::CreateOrReplace(birth), _) => {
                write.now_ms.saturating_add(birth.absolute_timeout_ms)
            }
            (_, view) => view.as_ref().map_or(0, SessionView::absolute_deadline_ms),
        };
        match (&mut write.changes.set_auth, &write.action, &view, previous_login) {
            (Some(auth), _, _, previous_login) => {
                let same_login = previous_login
                    .as_ref()
                    .filter(|previous_login| previous_login.principal == auth.principal);
                let renamed_from = moved.map(|it| it.previous_key).filter(|previous| *previous != key);
                let is_renamed_login = renamed_from.is_some() && !auth.principal.is_empty();
                let mut displaced = None;
                match (same_login, &write.action) {
                    // Compaction continues the same login. Keep it unchanged, so that global logouts that it
                    // has not seen still revoke it.
                    (Some(same_login), RedisKeyAction::CreateOrReplace(birth))
                        if birth.creation_cause == RedisKeyCreationCause::Compaction =>
                    {
                        auth.clone_from(same_login);
                    }
                    // Only the claims change, so the session keeps its place in the list.
                    (Some(_), RedisKeyAction::Update) if !is_renamed_login => {}
                    _ => {
                        let add = coordinator.add_redis_key_to_user_sessions(
                            namespace,
                            key,
                            renamed_from,
                            deadline_ms,
                            auth,
                            deadline,
                        );
                        displaced = Box::pin(add).await?;
                        if let Some(moved) = moved {
                            auth.epoch_seen.clone_from(&moved.seen_logouts);
                        }
                    }
                }
                if let (RedisKeyAction::Update, Some(previous_login)) = (&write.action, &previous_login)
                    && !is_renamed_login
                    && !sojourn_model::injected_bug!(LastUserIsForgotten)
                {
                    auth.continue_attribution(previous_login);
                }
                Box::pin(coordinator.principals().index_claims_of_redis_key(
                    namespace,
                    key,
                    auth,
                    deadline_ms,
                    deadline,
                ))
                .await?;
                Ok((
                    previous_login.filter(|previous_login| previous_login.principal != auth.principal),
                    displaced,
                ))
            }
            (None, RedisKeyAction::Update, Some(view), Some(previous_login)) => {
                let principal = &previous_login.principal;
                Box::pin(coordinator.keep_redis_key_in_user_session_list(key, view, principal, deadline))
                    .await?;
                Ok((None, None))
            }
            // Spring's logout leaves the session's content, which the user's erasure must still find.
            (login @ None, RedisKeyAction::CreateOrReplace(birth), Some(view), Some(previous_login))
                if birth.creation_cause == RedisKeyCreationCause::DeleteAndRecreate
                    && birth.redis_after_delete_rule_code == NEVER_RULE_CODE
                    && !previous_login.attributed_user().is_empty()
                    && coordinator.engine.is_upgrade_finalized() =>
            {
                *login = Some(AuthState::default().with_last_user_of(&view.logins()?));
                Ok((Some(previous_login), None))
            }
            (None, _, _, previous_login) => Ok((previous_login, None)),
        }
    }
}
