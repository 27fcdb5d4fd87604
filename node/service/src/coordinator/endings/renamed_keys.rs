//! Extends the logout of one Redis key to the keys that another region has concurrently renamed it to.
//!
//! The key's tombstone cannot do that: `RENAME` leaves one too, and a later write can replace it. The logout
//! therefore also creates an empty record in the global partition, named by an ID that renamed keys inherit.
//! Only reads of renamed keys look for such a record.

use std::sync::Arc;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::command::Changes;
use sojourn_model::directory::period::PRINCIPAL_RECORD_TIME_BUCKET_MS;
use sojourn_model::session::{AuthStateView, Key, RedisKeyGeneration, SessionView};

use super::Endings;
use crate::coordinator::pending::{Ending, Step};
use crate::coordinator::progress::LoadedRecords;
use crate::coordinator::{AttemptResult, ResolvedWriteOptions};

/// Starts the authentication method of a renamed key's login. A [`RedisLoginId`] follows it.
const RENAMED_METHOD_PREFIX: &str = "redis.rename:";
const RENAMED_KEY_REASON: &str = "renamed_during_logout";

/// Identifies a Redis session across all of its renames.
#[derive(Clone)]
pub(crate) struct RedisLoginId(Arc<str>);

impl RedisLoginId {
    /// Returns the ID of the login in a record, or `None` unless it is a Redis key that has or had a user.
    pub(crate) fn from_record(key: Key, mut view: SessionView<'_>) -> Result<Option<Self>, Failure> {
        let generation = view.redis_key_generation();
        if generation == RedisKeyGeneration::NONE {
            return Ok(None);
        }
        let auth = view.take_auth_state()?.filter(|auth| !auth.attributed_user().is_empty());
        // Every delete raises the major version, so a key that is reused gets a new ID. Compaction keeps it.
        let own =
            || Self(format!("{:x}.{:x}", u128::from_be_bytes(key.0), generation.major_version_hlc).into());
        Ok(auth.map(|auth| Self::inherited_by(&auth).unwrap_or_else(own)))
    }

    fn inherited_by(auth: &AuthStateView<'_>) -> Option<Self> {
        Some(Self(auth.methods.first()?.strip_prefix(RENAMED_METHOD_PREFIX)?.into()))
    }

    /// Returns the authentication method with which a renamed key continues this login.
    pub(crate) fn to_method(&self) -> Arc<str> {
        format!("{RENAMED_METHOD_PREFIX}{}", self.0).into()
    }
}

impl Endings<'_> {
    /// Returns the ending of a renamed key whose session was logged out under another name.
    pub(super) fn try_find_logout_under_other_name(
        self,
        view: &SessionView<'_>,
        auth: &AuthStateView<'_>,
        loaded: &LoadedRecords,
    ) -> AttemptResult<Option<Ending>> {
        let Some(login) = RedisLoginId::inherited_by(auth) else { return Ok(None) };
        let records = &self.coordinator.principals_and_policies;
        let record = records.try_read_record(records.ended_login_key(view.namespace(), &login.0), loaded)?;
        Ok(record.map(|_| Ending::Marker(RENAMED_KEY_REASON.into())))
    }

    /// Like [`Self::end_renamed_keys`], but returns `MustWait` until it has finished.
    pub(in crate::coordinator) fn try_end_renamed_keys(
        self,
        key: Key,
        loaded: &LoadedRecords,
    ) -> AttemptResult<()> {
        if let Some(record) = loaded.try_get_encoded_state(self.engine, key)?
            && RedisLoginId::from_record(key, SessionView::open(&record, &self.coordinator.decode_limits)?)?
                .is_some()
        {
            loaded
                .ending
                .renamed_keys
                .result_or_must_wait_error(|| Step::EndRenamedKeys { key, record }.into())?;
        }
        Ok(())
    }

    /// Ends the keys that share the login in `record`, the state of a session before its logout. A failure must not
    /// prevent that logout, so it is only logged.
    pub(crate) async fn end_renamed_keys(self, key: Key, record: &Bytes) {
        if let Err(failure) = Box::pin(self.record_ended_login(key, record)).await {
            sojourn_base::warn!(reason = failure.reason().as_str(), "cannot extend a logout to renamed keys");
        }
    }

    async fn record_ended_login(self, key: Key, record: &Bytes) -> Result<(), Failure> {
        let view = SessionView::open(record, &self.coordinator.decode_limits)?;
        let namespace = view.namespace();
        let Some(login) = RedisLoginId::from_record(key, view)? else { return Ok(()) };
        let record_key = self.coordinator.principals_and_policies.ended_login_key(namespace, &login.0);
        // The record is collected much earlier, once the daily scans have given the renamed keys their own tombstones.
        let record = (record_key, self.engine.trusted_wall_ms()? + PRINCIPAL_RECORD_TIME_BUCKET_MS);
        let options = ResolvedWriteOptions::default();
        self.coordinator
            .upsert_expiring_record(
                namespace,
                record,
                Changes::default(),
                options,
                self.coordinator.default_deadline(),
            )
            .await
            .map(drop)
    }
}
