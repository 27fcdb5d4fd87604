//! Finds the logout, limit or policy that has ended a session whose record is still live.

use sojourn_model::directory::SessionEndCause;
use sojourn_model::session::{AuthStateView, Key, SessionView};

use super::{Ending, SESSION_LIMIT_REASON, Step};
use crate::coordinator::principals::{EffectivePolicy, PrincipalDataToLoad};
use crate::coordinator::progress::LoadedRecords;
use crate::coordinator::{AttemptResult, RequestCoordinator};

impl RequestCoordinator {
    /// Returns the logout that has ended a session, if any.
    #[inline(always)]
    pub(in crate::coordinator) fn try_find_logout(
        &self,
        view: &SessionView<'_>,
        key: Key,
        auth: Option<&AuthStateView<'_>>,
        effective: &EffectivePolicy,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<Option<Ending>> {
        if view.created().wall_ms() < effective.history.logged_out_before_ms
            && !sojourn_model::injected_bug!(NamespaceEndIsNotJudged)
        {
            return Ok(Some(Ending::NamespaceLogout));
        }
        let has_provider_logouts = effective.policy.has_provider_logouts;
        let records = &self.principals_and_policies;
        // A session that has ever had a login keeps at least an empty one, so other records need no search.
        if (auth.is_some() || has_provider_logouts)
            && let Some(reason) = records.try_get_end_marker_reason(key, view.created(), now_ms, loaded)?
        {
            return Ok(Some(Ending::Marker(reason)));
        }
        if has_provider_logouts && self.try_check_provider_logouts(view, now_ms, loaded)? {
            return Ok(Some(Ending::ProviderLogout));
        }
        let Some(auth) = auth.filter(|auth| !auth.principal.is_empty()) else { return Ok(None) };
        let locator = records.principal_record_locator(view.namespace(), auth.principal);
        Ok(records
            .try_find_logout(locator, key, &auth.seen_global_logouts, now_ms, loaded)?
            .map(Ending::Principal))
    }

    /// Returns the eviction of a session that exceeds its principal's limit, if it does.
    pub(in crate::coordinator) fn try_find_eviction(
        &self,
        namespace: &str,
        key: Key,
        auth: &AuthStateView<'_>,
        sessions_max: usize,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<Option<Ending>> {
        let evicted = &loaded.ending.evicted_sessions;
        if !evicted.is_finished() {
            let records = &self.principals_and_policies;
            let locator = records.principal_record_locator(namespace, auth.principal);
            let list =
                records.try_get_principal(locator, PrincipalDataToLoad::SessionList, now_ms, loaded)?;
            let cause = list.and_then(|list| {
                list.end_cause_from_logouts_seen_at_login(
                    &key,
                    &auth.seen_global_logouts,
                    sessions_max,
                    now_ms,
                )
            });
            if cause != Some(SessionEndCause::BySessionsMax) {
                return Ok(None);
            }
        }
        let enforce =
            || Step::EnforceLimit { namespace: namespace.into(), principal: auth.principal.into() }.into();
        Ok(evicted
            .result_or_must_wait_error(enforce)?
            .contains(&key)
            .then(|| Ending::Marker(SESSION_LIMIT_REASON.into())))
    }

    /// Returns when the namespace's policy expires a session that was last touched at `last_seen_ms`.
    #[inline]
    pub(in crate::coordinator) fn policy_expiry_ms(
        &self,
        effective: &EffectivePolicy,
        view: &SessionView<'_>,
        last_seen_ms: u64,
    ) -> Option<u64> {
        effective.history.expiry_ms(&effective.policy, view, last_seen_ms, || {
            let membership = self.router.membership();
            let replicas = membership.layout.replicas_for_reads(self.policy_and_principal_partition());
            effective
                .history
                .enforced_since_ms(replicas.into_iter().flatten().map(|(region, _)| region.as_str()))
        })
    }
}
