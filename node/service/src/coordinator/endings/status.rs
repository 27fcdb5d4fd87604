//! Judges sessions for the change feed's state mode, by the same rules as a read.

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::{Key, SessionView};
use xxhash_rust::xxh3::xxh3_64;

use super::Endings;
use crate::coordinator::{AttemptError, DenialReason, WaitReason};

/// What a read of a session would find.
pub(crate) struct SessionStatus {
    pub(crate) record: Bytes,
    pub(crate) denial: Option<DenialReason>,
    /// Includes the effect of the namespace's policy.
    pub(crate) expires_at_ms: u64,
}

impl Endings<'_> {
    /// Returns the status of the session in `record`. If a logout has ended it, writes its tombstone first.
    pub(crate) async fn settle_session_status(
        self,
        key: Key,
        mut record: Bytes,
    ) -> Result<SessionStatus, Failure> {
        let now_ms = self.engine.trusted_wall_ms()?;
        let verdict = self
            .coordinator
            .run_request_with_default_deadline(|progress| {
                match self.coordinator.try_check_session_validity(key, &record, now_ms, progress) {
                    Err(AttemptError::MustWait(WaitReason::SessionEviction(_))) => Ok(None),
                    verdict => verdict.map(Some),
                }
            })
            .await?;
        let denial = match verdict {
            Some(denial) => denial,
            None => {
                Box::pin(self.finalize_unread_session(key, &record)).await?;
                record = self.engine.read(key).await?.map_or(record, |it| it.state);
                Box::pin(self.coordinator.find_denial_reason(key, &record, now_ms)).await?
            }
        };
        let own_expiry_ms = SessionView::open(&record, &self.coordinator.decode_limits)?.expires_at_ms();
        let expires_at_ms = self.early_expiry_ms(&record, now_ms).await?.unwrap_or(own_expiry_ms);
        Ok(SessionStatus { record, denial, expires_at_ms })
    }

    /// Returns a hash of everything that can change the status of a namespace's sessions without a write to them. It
    /// is equal at replicas with the same policy.
    pub(crate) async fn hash_policy(self, namespace: &str) -> Result<u64, Failure> {
        let record = self.engine.read(self.coordinator.principals_and_policies.policy_key(namespace)).await?;
        Ok(record.map_or(0, |record| xxh3_64(&record.state)))
    }

    /// Returns when all sessions of the namespace were last flushed or logged out.
    pub(crate) async fn namespace_ended_at_ms(self, namespace: &str) -> Result<u64, Failure> {
        Ok(self.coordinator.policies().load_effective_policy(namespace).await?.policy.ended_before_ms)
    }
}
