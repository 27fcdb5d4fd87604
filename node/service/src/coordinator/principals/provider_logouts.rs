//! Stores the logouts that OpenID Connect providers send, and checks sessions against them.

use sojourn_base::status::Failure;
use sojourn_model::directory::provider_index::ProviderIndex;
use sojourn_model::directory::provider_logout::{
    ProviderClaim, ProviderLogin, ProviderLogout, ProviderLogoutLocator,
};
use sojourn_model::directory::{NamespacePolicy, SessionListEntry};
use sojourn_model::internal::redis_login::claims_of_redis_login;
use sojourn_model::session::{AuthState, Key, SessionView};
use sojourn_storage::engine::Durability;

use super::Principals;
use crate::coordinator::global_records::logout_limits;
use crate::coordinator::progress::LoadedRecords;
use crate::coordinator::{AttemptResult, Deadline, ResolvedWriteOptions, WriteOptions, check_namespace};

/// The claims of a logout token whose signature and audience were verified.
pub struct LogoutToken {
    /// The `iss` claim.
    pub issuer: String,
    /// The `jti` claim.
    pub token_id: String,
    /// The `sid` claim.
    pub session_id: Option<String>,
    /// The `sub` claim.
    pub subject: Option<String>,
}

impl Principals<'_> {
    /// Permanently ends the sessions that `token` names, including those that this node has not seen. Returns
    /// once new logins are certain to be unaffected.
    ///
    /// # Errors
    /// The token was already used, names no session, or cannot be stored.
    pub async fn apply_provider_logout(
        self,
        namespace: &str,
        token: &LogoutToken,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        self.apply_provider_logout_issued_at(namespace, token, u64::MAX, deadline).await
    }

    /// Like [`Self::apply_provider_logout`], but spares the logins after the second `issued_at_s`, which is the token's
    /// `iat` claim. A provider's retry can arrive minutes later.
    pub async fn apply_provider_logout_issued_at(
        self,
        namespace: &str,
        token: &LogoutToken,
        issued_at_s: u64,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        check_namespace(namespace)?;
        let now_ms = self.engine.trusted_wall_ms()?;
        let cutoff_ms = self
            .coordinator
            .policies()
            .logout_cutoff_ms(now_ms.min(issued_at_s.saturating_add(1).saturating_mul(1_000)));
        let logout =
            ProviderLogout::new(&token.issuer, &token.token_id, token.session_id.is_some(), cutoff_ms);
        let claims =
            [(ProviderClaim::Subject, &token.subject), (ProviderClaim::SessionId, &token.session_id)];
        let locators: Vec<_> = claims
            .into_iter()
            .filter_map(|(claim, value)| {
                Some(self.coordinator.principals_and_policies.provider_logout_locator(
                    namespace,
                    claim,
                    value.as_deref()?,
                ))
            })
            .collect();
        // Only the record that is written last proves that the token was applied completely. After a partial
        // failure, the provider's retry is therefore not mistaken for a replay.
        let Some(&last) = locators.last() else {
            return Err(Failure::invalid_field("logout_token", "a token with a sid or sub claim"));
        };
        if self.load_provider_logouts(last, now_ms).await?.iter().any(|known| known.is_same_token(&logout)) {
            return Err(Failure::invalid_field("logout_token", "a token that has not been used before"));
        }
        // Providers rarely retry, so a logout must not be lost in a crash.
        let synced = || ResolvedWriteOptions {
            client_options: WriteOptions { durability: Some(Durability::Synced), ..WriteOptions::default() },
            session_limits: Some(logout_limits().into()),
            ..ResolvedWriteOptions::default()
        };
        if !self.coordinator.policies().load_policy(namespace).await?.has_provider_logouts {
            self.coordinator
                .policies()
                .write_policy_record(
                    namespace,
                    NamespacePolicy::changes_to_enable_provider_logouts(),
                    synced(),
                    deadline,
                )
                .await?;
        }
        for &locator in &locators {
            let known = self.load_provider_logouts(locator, now_ms).await?;
            let changes = logout.to_changes_replacing(&known, &ProviderIndex::new(locator));
            self.coordinator
                .upsert_expiring_record(
                    namespace,
                    locator.current_record_key_and_expiry_ms(now_ms),
                    changes,
                    synced(),
                    deadline,
                )
                .await?;
        }
        let tombstone_deadline = deadline.fraction(2, &*self.coordinator.env.clock);
        for locator in locators {
            self.end_indexed_sessions(namespace, &ProviderIndex::new(locator), tombstone_deadline).await;
        }
        // The next login may reach a node with a slower clock.
        self.coordinator
            .policies()
            .wait_until_cutoff_has_passed(cutoff_ms.saturating_add(self.engine.peer_clock_lag_max_ms()))
            .await;
        Ok(())
    }

    /// Returns whether a provider's logout has ended a session. Returns `MustWait` if the logouts must be
    /// loaded first.
    #[inline(never)]
    pub(in crate::coordinator) fn try_check_provider_logouts(
        self,
        view: &SessionView<'_>,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<bool> {
        for login in ProviderLogin::read(view.clone())?.with_concurrent_logins()? {
            for (claim, value) in login.claims() {
                let locator = self.coordinator.principals_and_policies.provider_logout_locator(
                    view.namespace(),
                    claim,
                    value,
                );
                let logouts = self
                    .coordinator
                    .principals_and_policies
                    .try_get_provider_logouts(locator, now_ms, loaded)?;
                if login.is_ended_by(claim, &logouts)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns all logouts that are stored for one claim, including those that only serve to detect a replay.
    async fn load_provider_logouts(
        self,
        locator: ProviderLogoutLocator<'_>,
        now_ms: u64,
    ) -> Result<Vec<ProviderLogout>, Failure> {
        let mut logouts = Vec::new();
        for key in locator.record_keys(now_ms) {
            if let Some(record) = self.coordinator.principals_and_policies.load_record(key).await? {
                logouts.extend(ProviderLogout::read_all(&record.state)?);
            }
        }
        Ok(logouts)
    }

    /// Writes the tombstones for a logout that is already in effect. The background task covers whatever fails.
    async fn end_indexed_sessions(self, namespace: &str, index: &ProviderIndex, deadline: Deadline) {
        let list = self.coordinator.principals_and_policies.provider_index_locator(namespace, index);
        let listed = self.load_reachable_list(list, deadline).await.unwrap_or_default();
        let mut ended = Vec::new();
        for entry in listed.entries().filter(|entry| *entry.device == *index.label()) {
            let wait = deadline.remaining(&*self.coordinator.env.clock);
            if !wait.is_zero()
                && self.check_entry(None, entry, wait / 2).await.is_ok_and(|state| state.is_gone())
            {
                ended.push(entry);
            }
        }
        self.remove_entries(list, ended, deadline).await;
    }

    /// Returns the keys of the sessions with a claim that this node stores, and possibly of others.
    pub(in crate::coordinator) async fn load_local_indexed_sessions(
        self,
        namespace: &str,
        index: &ProviderIndex,
    ) -> Result<Vec<Key>, Failure> {
        let list = self
            .load_local_list(
                self.coordinator.principals_and_policies.provider_index_locator(namespace, index),
            )
            .await?;
        Ok(list.entries().filter(|entry| *entry.device == *index.label()).map(|entry| entry.key).collect())
    }

    /// Lists the session `key` under a claim, unless it already is.
    pub(super) async fn index_claim(
        self,
        claim: ProviderLogoutLocator<'_>,
        key: Key,
        absolute_deadline_ms: u64,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let index = ProviderIndex::new(claim);
        let list = self.coordinator.principals_and_policies.provider_index_locator(claim.namespace, &index);
        let loaded = self.load_list_for_session(list, key).await?;
        if loaded.entries().any(|entry| entry.key == key && *entry.device == *index.label()) {
            return Ok(());
        }
        let login_ms = self.engine.trusted_wall_ms()?;
        let entry = SessionListEntry {
            login_ms,
            key,
            deadline_ms: absolute_deadline_ms,
            region: "".into(),
            device: index.label().into(),
        };
        self.add_entry(list, self.place_for_entry(key, None), &loaded, &entry, deadline).await
    }

    pub(crate) async fn index_claims_of_redis_key(
        self,
        namespace: &str,
        key: Key,
        login: &AuthState,
        absolute_deadline_ms: u64,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let claims: Vec<_> = claims_of_redis_login(login).collect();
        for (claim, value) in claims {
            let claim =
                self.coordinator.principals_and_policies.provider_logout_locator(namespace, claim, value);
            self.index_claim(claim, key, absolute_deadline_ms, deadline).await?;
        }
        Ok(())
    }

    /// Indexes a session whose claims no request has indexed, because it comes from data format 7 or has outlived its
    /// entries.
    pub(in crate::coordinator) async fn index_stored_claims(
        self,
        key: Key,
        view: SessionView<'_>,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let login = ProviderLogin::read(view.clone())?;
        let claims: Vec<_> = login.claims().collect();
        for (claim, value) in claims {
            let claim = self.coordinator.principals_and_policies.provider_logout_locator(
                view.namespace(),
                claim,
                value,
            );
            self.index_claim(claim, key, view.absolute_deadline_ms(), deadline).await?;
        }
        Ok(())
    }
}
