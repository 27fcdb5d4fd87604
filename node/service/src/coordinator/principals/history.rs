//! Reports what has become of a principal's recent logins. A cause comes only from the session's own record.

use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use sojourn_base::status::{Failure, REVOKE_REASON_NAMESPACE_LOGOUT};
use sojourn_model::directory::policy::history::POLICY_TIMEOUT_REASON;
use sojourn_model::internal::login_history::{Login, read_logins};
use sojourn_model::session::{Key, RedisKeyGeneration, Session, SessionView};
use sojourn_replication::Consistency;

use super::PrincipalName;
use super::Principals;
use super::list::{LOGIN_IN_FLIGHT_MS, precedes_reuse_of_key};
use crate::coordinator::end_reasons::{GLOBAL_LOGOUT_REASON, SESSION_LIMIT_REASON, reason_for_cause};
use crate::coordinator::verdict::AccessKind;
use crate::coordinator::{Deadline, DenialReason};

/// How long to wait for all replicas of a session, and then for those of this region.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

/// What has become of a login. Times are in milliseconds since the Unix epoch.
#[derive(Debug, Serialize)]
#[serde(tag = "state", rename_all = "snake_case")]
pub(crate) enum LoginState {
    Active {
        last_seen_ms: u64,
    },
    /// The session looks idle, but may be in use at an unreachable replica.
    Idle {
        last_seen_ms: u64,
    },
    /// No reachable replica has the login, so the session may be active.
    Unavailable,
    /// `ended_at_ms` is the time of the tombstone, if that existed before this lookup.
    Revoked {
        reason: String,
        ended_at_ms: Option<u64>,
    },
    IdleTimeout {
        ended_at_ms: u64,
    },
    AbsoluteTimeout {
        ended_at_ms: u64,
    },
    /// A `FLUSHDB`, or a namespace logout in data format 7.
    Flushed,
    /// The session has continued without this user.
    UserLeft,
    /// The record that had the cause was deleted or replaced.
    CauseUnknown,
}

impl LoginState {
    fn revoked(reason: &str) -> Self {
        Self::Revoked { reason: reason.to_owned(), ended_at_ms: None }
    }
}

impl Principals<'_> {
    /// Returns a principal's recent logins, starting with those that may be active.
    pub(crate) async fn load_logins(self, name: PrincipalName<'_>) -> Result<Vec<Login>, Failure> {
        let now_ms = self.engine.trusted_wall_ms()?;
        let shards = self.read_all_shards(self.list_of(name), self.coordinator.default_deadline()).await?;
        self.coordinator
            .run_request_with_default_deadline(|progress| {
                let mut records = Vec::new();
                for key in self.list_of(name).record_keys(now_ms) {
                    if let Some(record) = self
                        .coordinator
                        .principals_and_policies
                        .try_read_record(key, &progress.loaded_records)?
                    {
                        records.push(Session::decode(&record, &self.coordinator.decode_limits)?);
                    }
                }
                for (_, shard) in &shards {
                    records.push(Session::decode(shard, &self.coordinator.decode_limits)?);
                }
                Ok(read_logins(&records, now_ms))
            })
            .await
    }

    /// Determines a login's state. Like any read, it writes the tombstone of a session that a logout has ended.
    pub(crate) async fn inspect_login(
        self,
        name: PrincipalName<'_>,
        login: &Login,
    ) -> Result<LoginState, Failure> {
        let entry = &login.entry;
        // A touch after this time may be missing from the responses.
        let now_ms = self.engine.trusted_wall_ms()?;
        let (record, has_all_replicas) = match self.fetch_from_all_replicas(entry.key, now_ms).await {
            Ok(record) => (record, true),
            Err(_) => {
                (self.coordinator.fetch_session_state(entry.key, FETCH_TIMEOUT).await.ok().flatten(), false)
            }
        };
        let in_flight_until_ms = entry.login_ms.saturating_add(LOGIN_IN_FLIGHT_MS);
        let may_arrive = !has_all_replicas || login.is_listed && now_ms <= in_flight_until_ms;
        let absent = if may_arrive && now_ms < entry.deadline_ms {
            LoginState::Unavailable
        } else {
            LoginState::CauseUnknown
        };
        let Some(record) = record else { return Ok(absent) };
        let view = SessionView::open(&record, &self.coordinator.decode_limits)?;
        if !view.has_full_session_state() || precedes_reuse_of_key(&view, entry) {
            return Ok(absent);
        }
        let created_ms = view.created().wall_ms();
        if view.has_ended() {
            // A Redis key or an adopted ID can be reused, and a tombstone does not name its user.
            if created_ms > in_flight_until_ms {
                return Ok(LoginState::CauseUnknown);
            }
        } else if view.clone().take_auth_state()?.map(|auth| auth.principal) != Some(name.principal) {
            // A Redis key that was created again has no login, or has had its present one from the start.
            let is_reusable = view.redis_key_generation() != RedisKeyGeneration::NONE;
            let changed_ms = view.login_written_at_ms()?;
            let has_left = changed_ms >= entry.login_ms && (changed_ms > created_ms || !is_reusable);
            return Ok(if has_left { LoginState::UserLeft } else { absent });
        }
        self.judge_login(name, login, &record, has_all_replicas, now_ms).await
    }

    /// Returns the merged state of all replicas, or fails if one does not respond.
    async fn fetch_from_all_replicas(self, key: Key, now_ms: u64) -> Result<Option<Bytes>, Failure> {
        if !self.coordinator.endings().stores_session(key) {
            return self.coordinator.fetch_and_merge_states(key, Consistency::All, FETCH_TIMEOUT).await;
        }
        let deadline =
            Deadline::after(Some(FETCH_TIMEOUT), &self.coordinator.config, &*self.coordinator.env.clock);
        self.coordinator
            .merge_state_from_replicas(
                self.coordinator.session_target_from_key(key),
                Consistency::All,
                deadline,
            )
            .await?;
        self.coordinator
            .endings()
            .end_if_idle_by_policy(key, now_ms, self.coordinator.default_deadline())
            .await?;
        self.coordinator.fetch_session_state(key, FETCH_TIMEOUT).await
    }

    async fn judge_login(
        self,
        name: PrincipalName<'_>,
        login: &Login,
        record: &Bytes,
        has_all_replicas: bool,
        now_ms: u64,
    ) -> Result<LoginState, Failure> {
        // A session that has certainly expired must not be attributed to a later logout.
        let access = if has_all_replicas { AccessKind::InspectWithoutSessionId } else { AccessKind::Listed };
        let check = |progress: &_| {
            self.coordinator.try_find_denial(login.entry.key, record, access, now_ms, progress)
        };
        let denial = self.coordinator.run_request_with_default_deadline(check).await?;
        let effective = self.coordinator.policies().load_effective_policy(name.namespace).await?;
        let view = SessionView::open(record, &self.coordinator.decode_limits)?;
        let last_seen_ms = view.last_seen_ms();
        let ended_at_ms = view.expires_at_ms();
        let created_ms = view.created().wall_ms();
        let Some(denial) = denial else { return Ok(LoginState::Active { last_seen_ms }) };
        let is_final = has_all_replicas || view.has_ended() || now_ms >= view.absolute_deadline_ms();
        Ok(match denial {
            DenialReason::Revoked(Some(tombstone)) => {
                let may_be_logout_of_next_user = *tombstone.reason == *GLOBAL_LOGOUT_REASON
                    && !login.is_listed
                    && !self.has_global_logout_since(name, login.entry.login_ms).await?;
                if may_be_logout_of_next_user {
                    return Ok(LoginState::CauseUnknown);
                }
                let ended_at_ms = Some(tombstone.stamp.wall_ms());
                LoginState::Revoked { reason: tombstone.reason.to_string(), ended_at_ms }
            }
            DenialReason::RevokedViaPrincipalRecord(cause) => LoginState::revoked(reason_for_cause(&cause)),
            DenialReason::OverSessionLimit(_) => LoginState::revoked(SESSION_LIMIT_REASON),
            DenialReason::NamespaceRevoked if created_ms < effective.history.logged_out_before_ms => {
                LoginState::revoked(REVOKE_REASON_NAMESPACE_LOGOUT)
            }
            DenialReason::NamespaceRevoked => LoginState::Flushed,
            // A flush leaves no tombstone, so the record later expires.
            DenialReason::Expired
                if (created_ms + 1..ended_at_ms).contains(&effective.policy.ended_before_ms) =>
            {
                LoginState::Flushed
            }
            DenialReason::Expired if !is_final => LoginState::Idle { last_seen_ms },
            DenialReason::Expired if now_ms < ended_at_ms && !view.has_ended() => {
                LoginState::revoked(POLICY_TIMEOUT_REASON)
            }
            DenialReason::Expired if ended_at_ms < view.absolute_deadline_ms() => {
                LoginState::IdleTimeout { ended_at_ms }
            }
            DenialReason::Expired => LoginState::AbsoluteTimeout { ended_at_ms },
            DenialReason::Revoked(None) => LoginState::CauseUnknown,
            DenialReason::LocalRecordIncomplete
            | DenialReason::UnknownSessionId
            | DenialReason::ReplacedId { .. } => LoginState::Unavailable,
        })
    }
}
