//! Revokes a session whose ID no reachable replica can verify.
//!
//! Without a tombstone, the session would be alive when a replica returns, or when it is adopted or restored. Writing one
//! allows no more than a lagging replica does: the client must know one of the session's IDs, if only a replaced one.

use sojourn_base::status::{
    Failure, ID_RESERVED_UNTIL_MS_METADATA_KEY, Reason, UNREACHABLE_REGIONS_METADATA_KEY,
};
use sojourn_model::session::hlc::timestamp_from_wall_ms;
use sojourn_model::session::limits::SESSION_TIMEOUT_MS_CEILING;
use sojourn_model::session::{
    CreationMetadata, Key, RedisKeyGeneration, Session, SessionIdStatus, SessionView, Stamp,
};
use sojourn_model::step::SessionCommandError;
use sojourn_storage::engine::EngineError;

use super::{
    Deadline, PrincipalName, RequestContext, RequestCoordinator, RequestedSession, ResolvedWriteOptions,
    RevokeSessionRequest,
};

/// Returns whether a request failed for lack of a record that other replicas may have.
pub(super) fn is_unverified(failure: &Failure) -> bool {
    match failure.reason() {
        Reason::NotYet | Reason::SessionNotFound => {
            failure.metadata_value(UNREACHABLE_REGIONS_METADATA_KEY).is_some()
        }
        reason => reason == Reason::SessionIncomplete,
    }
}

impl RequestCoordinator {
    /// Writes the session's tombstone, unless this replica knows that the presented ID was replaced.
    pub(super) async fn end_unverified_session(
        &self,
        context: RequestContext<'_>,
        request: &RevokeSessionRequest,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let key = context.target_session.key;
        let session = match self.engine.read(key).await {
            Ok(Some(record)) => {
                let view = SessionView::open(&record.state, &self.decode_limits)?;
                if view.check_id(&context.target_session.shown, self.engine.trusted_wall_ms()?)
                    == SessionIdStatus::Replaced
                {
                    return Ok(());
                }
                view.without_content()
            }
            Ok(None) | Err(EngineError::Refused(SessionCommandError::Partial)) => {
                // The ID may name a Redis key, whose generation would win over the tombstone.
                let name = PrincipalName { namespace: context.namespace, principal: "" };
                self.endings()
                    .write_end_marker(
                        name,
                        key,
                        None,
                        &request.reason,
                        ResolvedWriteOptions::default(),
                        deadline,
                    )
                    .await?;
                self.placeholder_session(context.namespace)?
            }
            Err(error) => return Err(error.into()),
        };
        self.write_requested_tombstone(key, &session, request, deadline).await
    }

    /// Remembers the logout of a session that no replica had, and fails with `NOT_FOUND`. If a record has appeared,
    /// returns it instead, so that the caller repeats the request. `candidates` are the session's possible keys, one
    /// per index secret.
    pub(crate) async fn revoke_unknown_session(
        &self,
        namespace: &str,
        candidates: &[RequestedSession],
        request: &RevokeSessionRequest,
        deadline: Deadline,
    ) -> Result<RequestedSession, Failure> {
        for candidate in candidates {
            if self.engine.read(candidate.key).await?.is_some() {
                return Ok(*candidate);
            }
        }
        let session = self.placeholder_session(namespace)?;
        for candidate in candidates {
            self.write_requested_tombstone(candidate.key, &session, request, deadline).await?;
        }
        // A merge keeps only the earlier reason. Each request writes and then reads, so the later of two concurrent
        // ones learns that it has lost. That orders a logout against a renewal in the previous store.
        for candidate in candidates {
            self.merge_from_reachable_replicas(candidate.key, deadline.fraction(4, &*self.env.clock)).await;
            if let Some(record) = self.engine.read(candidate.key).await?
                && SessionView::open(&record.state, &self.decode_limits)?
                    .revocation()
                    .is_some_and(|earliest| *earliest.reason != *request.reason)
            {
                return Ok(*candidate);
            }
        }
        Err(Failure::not_found()
            .with_metadata(ID_RESERVED_UNTIL_MS_METADATA_KEY, session.retained_until_ms()))
    }

    async fn write_requested_tombstone(
        &self,
        key: Key,
        session: &Session,
        request: &RevokeSessionRequest,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let mut options =
            ResolvedWriteOptions { needs_revocation_receipt: true, ..ResolvedWriteOptions::default() };
        options.client_options.durability =
            self.resolve_write_options(&session.birth.namespace, request.options.clone()).await?.durability;
        self.endings().merge_tombstone(key, session, &request.reason, options, deadline).await
    }

    /// Returns an empty session that outlives the real one. A merge keeps the lower of each time, which is the real one's.
    fn placeholder_session(&self, namespace: &str) -> Result<Session, Failure> {
        let created = Stamp {
            hlc: timestamp_from_wall_ms(self.engine.trusted_wall_ms()?),
            origin: self.engine.origin(),
        };
        Ok(Session::new(CreationMetadata {
            namespace: namespace.into(),
            created,
            absolute_deadline_ms: self
                .policies()
                .logout_cutoff_ms(created.wall_ms())
                .saturating_add(SESSION_TIMEOUT_MS_CEILING),
            idle_timeout_ms: self.session_limits.idle_timeout_ms_max,
            redis_key_generation: RedisKeyGeneration::NONE,
            redis_after_delete_rule_code: 0,
        }))
    }
}
