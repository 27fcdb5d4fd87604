//! Compares the entries of session lists with the sessions' own records.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::directory::period::PrincipalRecordLocator;
use sojourn_model::directory::{Principal, SessionListEntry};
use sojourn_model::internal::versions::NEVER_RULE_CODE;
use sojourn_model::session::{Key, RedisKeyGeneration, SessionView};

use super::Principals;
use super::{PrincipalDataToLoad, PrincipalName};
use crate::coordinator::DenialReason;
use crate::coordinator::verdict::AccessKind;

/// How long after its list entry a login may still be on its way to the session's record, in milliseconds.
pub(in crate::coordinator) const LOGIN_IN_FLIGHT_MS: u64 = 60_000;

/// What this region knows about a listed session. The bytes are the session's record.
pub(in crate::coordinator) enum EntryState {
    Valid(Bytes),
    /// The session looks idle, but may be in use in another region.
    Idle(Bytes),
    /// The session has ended permanently.
    Ended(DenialReason),
    /// The user has left the session, or the login failed.
    Left,
    /// A logout at this time, in milliseconds since the Unix epoch, has left the Redis key readable.
    LoggedOutAt(u64),
    /// The login has not reached the record yet.
    InFlight,
    /// The record has been missing for longer than replication normally takes.
    Missing,
    /// The record cannot be read at the moment.
    Unavailable,
}

impl EntryState {
    pub(in crate::coordinator) fn record(&self) -> Option<&Bytes> {
        match self {
            Self::Valid(record) | Self::Idle(record) => Some(record),
            _ => None,
        }
    }

    pub(in crate::coordinator) fn is_gone(&self) -> bool {
        matches!(self, Self::Ended(_) | Self::Left | Self::LoggedOutAt(_))
    }
}

impl Principals<'_> {
    pub(in crate::coordinator) fn list_of<'a>(self, name: PrincipalName<'a>) -> PrincipalRecordLocator<'a>
    where
        Self: 'a,
    {
        self.coordinator.principals_and_policies.principal_record_locator(name.namespace, name.principal)
    }

    /// Reads only the global partition.
    pub(in crate::coordinator) async fn load_principal(
        self,
        list: PrincipalRecordLocator<'_>,
        scope: PrincipalDataToLoad,
    ) -> Result<Arc<Principal>, Failure> {
        let now_ms = self.engine.trusted_wall_ms()?;
        let principal = self.coordinator.run_request_with_default_deadline(|progress| {
            self.coordinator.principals_and_policies.try_get_principal(
                list,
                scope,
                now_ms,
                &progress.loaded_records,
            )
        });
        Ok(principal.await?.unwrap_or_default())
    }

    pub(super) fn newest_first(self, list: &Principal) -> Result<Vec<SessionListEntry>, Failure> {
        Ok(list.sessions_newest_first(self.engine.trusted_wall_ms()?).cloned().collect())
    }

    /// Returns the keys of a principal's sessions that this node stores, and possibly of others.
    pub(in crate::coordinator) async fn load_local_sessions(
        self,
        name: PrincipalName<'_>,
    ) -> Result<Vec<Key>, Failure> {
        let list = self.load_local_list(self.list_of(name)).await?;
        Ok(list.sessions_newest_first(self.engine.trusted_wall_ms()?).map(|entry| entry.key).collect())
    }

    /// Checks a listed session, and writes its tombstone if it has ended. With a `principal`, also checks that the
    /// session still has that user.
    pub(in crate::coordinator) async fn check_entry(
        self,
        principal: Option<&str>,
        entry: &SessionListEntry,
        wait: Duration,
    ) -> Result<EntryState, Failure> {
        match self.coordinator.fetch_session_state(entry.key, wait).await {
            Ok(record) => self.check_fetched_entry(principal, entry, record).await,
            Err(_) => Ok(EntryState::Unavailable),
        }
    }

    /// Like [`Self::check_entry`], with the session's record if it has one.
    pub(super) async fn check_fetched_entry(
        self,
        principal: Option<&str>,
        entry: &SessionListEntry,
        record: Option<Bytes>,
    ) -> Result<EntryState, Failure> {
        let now_ms = self.engine.trusted_wall_ms()?;
        let is_recent = now_ms <= entry.login_ms.saturating_add(LOGIN_IN_FLIGHT_MS);
        let absent = if is_recent { EntryState::InFlight } else { EntryState::Missing };
        let Some(record) = record else { return Ok(absent) };
        let mut view = SessionView::open(&record, &self.coordinator.decode_limits)?;
        if is_recent && precedes_reuse_of_key(&view, entry) {
            return Ok(absent);
        }
        let check = |progress: &_| {
            self.coordinator.try_find_denial(entry.key, &record, AccessKind::Listed, now_ms, progress)
        };
        let is_idle = match self.coordinator.run_request_with_default_deadline(check).await? {
            None => false,
            Some(DenialReason::LocalRecordIncomplete) => return Ok(absent),
            Some(DenialReason::Expired) if !view.has_ended() && now_ms < view.absolute_deadline_ms() => true,
            // A session that had already expired here was not ended by this check.
            Some(_) if !view.has_ended() && now_ms >= view.expires_at_ms() => {
                return Ok(EntryState::Ended(DenialReason::Expired));
            }
            Some(denial) => return Ok(EntryState::Ended(denial)),
        };
        if view.created().wall_ms() > entry.login_ms && is_logged_out_remainder(&view)? {
            return Ok(EntryState::LoggedOutAt(view.created().wall_ms()));
        }
        let has_later_login = view.login_written_at_ms()? > entry.login_ms;
        if principal.is_some() && view.take_auth_state()?.map(|auth| auth.principal) != principal {
            return Ok(if has_later_login || !is_recent { EntryState::Left } else { absent });
        }
        Ok(if is_idle { EntryState::Idle(record.clone()) } else { EntryState::Valid(record.clone()) })
    }
}

/// Returns whether `view` is a deleted or expired Redis key, which the entry's login is about to create again.
pub(super) fn precedes_reuse_of_key(view: &SessionView<'_>, entry: &SessionListEntry) -> bool {
    let ended_at_ms = view.revocation().map_or(view.expires_at_ms(), |revocation| revocation.stamp.wall_ms());
    view.redis_key_generation() != RedisKeyGeneration::NONE && ended_at_ms < entry.login_ms
}

/// Returns whether a live Redis key is what a logout has left, because its rule allows no other write after a delete.
pub(crate) fn is_left_by_logout(key: &SessionView<'_>) -> bool {
    key.redis_after_delete_rule_code() == NEVER_RULE_CODE
        && key.redis_key_generation().was_deleted_since(RedisKeyGeneration::NONE)
}

/// Returns whether a logout has left this key, and nobody is logged in to it.
pub(crate) fn is_logged_out_remainder(key: &SessionView<'_>) -> Result<bool, Failure> {
    Ok(is_left_by_logout(key)
        && key.clone().take_auth_state()?.is_none_or(|login| login.attributed_user().is_empty()))
}
