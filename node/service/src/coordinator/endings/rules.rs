//! Finds the logout, limit or policy that has ended a session whose record is still live.

use sojourn_model::directory::SessionEndCause;
use sojourn_model::directory::period::PRINCIPAL_RECORD_TIME_BUCKET_MS;
use sojourn_model::internal::admission::earliest_creation_ms;
use sojourn_model::internal::erasure::ERASURE_REASON;
use sojourn_model::session::retention::UNLIMITED_TIMEOUT_MS;
use sojourn_model::session::{AuthStateView, Key, RedisKeyGeneration, SessionIdSecretHash, SessionView};

use super::Endings;
use crate::coordinator::AttemptResult;
use crate::coordinator::end_reasons::SESSION_LIMIT_REASON;
use crate::coordinator::pending::{Ending, Step};
use crate::coordinator::principals::{EffectivePolicy, PrincipalDataToLoad};
use crate::coordinator::progress::LoadedRecords;
use crate::shard_fields::is_shard;

/// The session for which a logout is sought.
#[derive(Clone, Copy)]
pub(in crate::coordinator) struct CheckedSession<'a, 'r> {
    pub(in crate::coordinator) view: &'a SessionView<'r>,
    pub(in crate::coordinator) key: Key,
    pub(in crate::coordinator) auth: Option<&'a AuthStateView<'r>>,
    /// `None` for an access by session key.
    pub(in crate::coordinator) presented_id: Option<SessionIdSecretHash>,
}

impl Endings<'_> {
    /// Returns the logout that has ended a session, if any.
    #[inline(always)]
    pub(in crate::coordinator) fn try_find_logout(
        self,
        session: CheckedSession<'_, '_>,
        effective: &EffectivePolicy,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<Option<Ending>> {
        let CheckedSession { view, auth, .. } = session;
        if self.began_before(view, auth, effective.history.logged_out_before_ms)?
            && !sojourn_model::injected_bug!(NamespaceEndIsNotJudged)
        {
            return Ok(Some(Ending::NamespaceLogout));
        }
        match self.try_find_logout_as_of(session, effective, now_ms, loaded)? {
            None if self.may_predate_expired_logout(view, now_ms) => {
                self.try_find_expired_logout(session, effective, now_ms, loaded)
            }
            ending => Ok(ending),
        }
    }

    #[inline(always)]
    pub(super) fn may_predate_expired_logout(self, view: &SessionView<'_>, now_ms: u64) -> bool {
        now_ms.saturating_sub(view.created().wall_ms()) > PRINCIPAL_RECORD_TIME_BUCKET_MS
            && self.engine.maintenance().keeps_expired_logouts(now_ms)
    }

    /// Repeats the checks of all periods since the login, which a session on an absent node has missed. It must not
    /// start earlier, because a login records only the logouts that are current at its time.
    #[cold]
    fn try_find_expired_logout(
        self,
        session: CheckedSession<'_, '_>,
        effective: &EffectivePolicy,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<Option<Ending>> {
        let view = session.view;
        let login_ms =
            SessionView::open(view.record(), &self.coordinator.decode_limits)?.login_written_at_ms()?;
        let mut check_ms = login_ms.max(view.created().wall_ms());
        while check_ms < now_ms {
            if let Some(ending) = self.try_find_logout_as_of(session, effective, check_ms, loaded)? {
                return Ok(Some(ending));
            }
            check_ms += PRINCIPAL_RECORD_TIME_BUCKET_MS;
        }
        Ok(None)
    }

    /// Searches the logout records that are current at `now_ms`.
    #[inline(always)]
    fn try_find_logout_as_of(
        self,
        session: CheckedSession<'_, '_>,
        effective: &EffectivePolicy,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<Option<Ending>> {
        let CheckedSession { view, key, auth, presented_id } = session;
        let has_provider_logouts = effective.policy.has_provider_logouts;
        let records = &self.coordinator.principals_and_policies;
        // A session that has ever had a login keeps at least an empty one, so other records need no search.
        if (auth.is_some() || has_provider_logouts)
            && let Some(reason) = records.try_get_end_marker_reason(key, view.created(), now_ms, loaded)?
        {
            return Ok(Some(Ending::Marker(reason)));
        }
        if has_provider_logouts
            && self.coordinator.principals().try_check_provider_logouts(view, now_ms, loaded)?
        {
            return Ok(Some(Ending::ProviderLogout));
        }
        let Some(auth) = auth else { return Ok(None) };
        if auth.attributed_user().is_empty() {
            return self.try_find_erasure_of_last_user(session, auth, now_ms, loaded);
        }
        let locator = records.principal_record_locator(view.namespace(), auth.attributed_user());
        let limits = &self.coordinator.decode_limits;
        let ending = records.try_find_logout(locator, now_ms, loaded, |logouts| {
            let seen = &*logouts.logouts_before_login(&auth.seen_global_logouts, view.record(), limits)?;
            if let Some(cause) = logouts.end_cause_from_logouts_seen_at_login(&key, seen, 0, now_ms) {
                return Ok(Some(Ending::Principal(cause)));
            }
            let ending = presented_id
                .map_or(Ending::Principal(SessionEndCause::Everywhere), |_| Ending::AnotherIdWasKept);
            Ok(logouts.has_kept_another_id(key, view, presented_id, seen, now_ms, limits)?.then_some(ending))
        })?;
        match ending {
            Some(ending) => Ok(Some(ending)),
            None => self.try_find_logout_under_other_name(view, auth, loaded),
        }
    }

    /// A session that its user has left survives that user's logouts, but its content does not survive their erasure.
    fn try_find_erasure_of_last_user(
        self,
        CheckedSession { view, key, .. }: CheckedSession<'_, '_>,
        auth: &AuthStateView<'_>,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<Option<Ending>> {
        let limits = &self.coordinator.decode_limits;
        let user = SessionView::open(view.record(), limits)?.last_user()?;
        if user.is_empty() {
            return Ok(None);
        }
        let records = &self.coordinator.principals_and_policies;
        records.try_find_logout(
            records.principal_record_locator(view.namespace(), user),
            now_ms,
            loaded,
            |logouts| {
                let seen = logouts.logouts_before_login(&auth.seen_global_logouts, view.record(), limits)?;
                let erased = || Ending::Principal(SessionEndCause::ByName { reason: ERASURE_REASON.into() });
                Ok(logouts.has_erased(&key, &seen).then(erased))
            },
        )
    }

    /// Returns whether a session is older than `cutoff_ms`. A renamed, compacted or imported Redis key is created with the
    /// login of its predecessor, and is as old as that.
    #[inline(always)]
    fn began_before(
        self,
        view: &SessionView<'_>,
        auth: Option<&AuthStateView<'_>>,
        cutoff_ms: u64,
    ) -> AttemptResult<bool> {
        let created_ms = view.created().wall_ms();
        let has_older_login = auth.is_some_and(|auth| (1..cutoff_ms).contains(&auth.auth_time_ms))
            && view.redis_key_generation() != RedisKeyGeneration::NONE
            && SessionView::open(view.record(), &self.coordinator.decode_limits)?.login_written_at_ms()?
                == created_ms;
        Ok(earliest_creation_ms(view) < cutoff_ms || has_older_login)
    }

    /// Returns the eviction of a session that exceeds its principal's limit, if it does.
    pub(in crate::coordinator) fn try_find_eviction(
        self,
        namespace: &str,
        key: Key,
        auth: &AuthStateView<'_>,
        effective: &EffectivePolicy,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<Option<Ending>> {
        let evicted = &loaded.ending.evicted_sessions;
        let mut sharded_session = None;
        if !evicted.is_finished() {
            let records = &self.coordinator.principals_and_policies;
            let locator = records.principal_record_locator(namespace, auth.principal);
            let list =
                records.try_get_principal(locator, PrincipalDataToLoad::SessionList, now_ms, loaded)?;
            // The shard cannot be read here, because the caller may hold its partition's lock.
            let may_be_sharded = list.as_ref().is_none_or(|list| list.entry(&key).is_none())
                && self.engine.is_upgrade_finalized()
                && !loaded.ignores_local_copies;
            sharded_session = may_be_sharded.then_some(key);
            let sessions_max = effective.policy.sessions_max();
            let is_over_limit =
                list.filter(|list| list.entries().count() > sessions_max).is_some_and(|list| {
                    let mut ranked: Vec<_> = list.sessions_newest_first(now_ms).cloned().collect();
                    effective.history.rank_for_session_limit(&effective.policy, &mut ranked);
                    ranked.iter().skip(sessions_max).any(|entry| entry.key == key)
                });
            if !is_over_limit && !may_be_sharded {
                return Ok(None);
            }
        }
        let enforce = || {
            Step::EnforceLimit {
                namespace: namespace.into(),
                principal: auth.principal.into(),
                sharded_session,
            }
            .into()
        };
        Ok(evicted
            .result_or_must_wait_error(enforce)?
            .contains(&key)
            .then(|| Ending::Marker(SESSION_LIMIT_REASON.into())))
    }

    /// Returns when the namespace's policy expires a session that was last touched at `last_seen_ms`.
    #[inline]
    pub(in crate::coordinator) fn policy_expiry_ms(
        self,
        effective: &EffectivePolicy,
        view: &SessionView<'_>,
        last_seen_ms: u64,
    ) -> Option<u64> {
        let expiry_ms = effective.history.expiry_ms(&effective.policy, view, last_seen_ms, || {
            let membership = self.coordinator.router.membership();
            let replicas =
                membership.layout.replicas_for_reads(self.coordinator.policy_and_principal_partition());
            effective
                .history
                .enforced_since_ms(replicas.into_iter().flatten().map(|(region, _)| region.as_str()))
        })?;
        // A shard lives as long as its key, and is not touched with it. Only a record without a TTL can be one.
        let is_exempt = view.idle_timeout_ms() == UNLIMITED_TIMEOUT_MS
            && SessionView::open(view.record(), &self.coordinator.decode_limits).and_then(is_shard)
                == Ok(true);
        (!is_exempt).then_some(expiry_ms)
    }
}
