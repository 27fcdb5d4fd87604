//! Stores the logouts that OpenID Connect providers send, and checks sessions against them.

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::command::Create;
use sojourn_model::directory::NamespacePolicy;
use sojourn_model::directory::provider_logout::{ProviderClaim, ProviderLogin, ProviderLogout};
use sojourn_model::session::{SessionLimits, SessionView};
use sojourn_storage::engine::Durability;

use crate::coordinator::progress::LoadedRecords;
use crate::coordinator::{
    AttemptResult, Deadline, RequestCoordinator, ResolvedWriteOptions, WriteOptions, check_namespace,
};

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

impl RequestCoordinator {
    /// Permanently ends the sessions that `token` names, including those that this node has not seen. Returns
    /// once new logins are certain to be unaffected.
    ///
    /// # Errors
    /// The token was already used, names no session, or cannot be stored.
    pub async fn apply_provider_logout(
        &self,
        namespace: &str,
        token: &LogoutToken,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        check_namespace(namespace)?;
        let now_ms = self.engine.trusted_wall_ms()?;
        let cutoff_ms = self.logout_cutoff_ms(now_ms);
        let logout =
            ProviderLogout::new(&token.issuer, &token.token_id, token.session_id.is_some(), cutoff_ms);
        let claims =
            [(ProviderClaim::Subject, &token.subject), (ProviderClaim::SessionId, &token.session_id)];
        let locators: Vec<_> = claims
            .into_iter()
            .filter_map(|(claim, value)| {
                Some(self.principals_and_policies.provider_logout_locator(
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
        let known = self.run_request_with_default_deadline(|progress| {
            self.principals_and_policies.try_get_provider_logouts(last, now_ms, &progress.loaded_records)
        });
        if known.await?.iter().any(|known| known.is_same_token(&logout)) {
            return Err(Failure::invalid_field("logout_token", "a token that has not been used before"));
        }
        // Providers rarely retry, so a logout must not be lost in a crash.
        let synced = || ResolvedWriteOptions {
            client_options: WriteOptions { durability: Some(Durability::Synced), ..WriteOptions::default() },
            ..ResolvedWriteOptions::default()
        };
        if !self.load_policy(namespace).await?.has_provider_logouts {
            let create = Create {
                changes: NamespacePolicy::changes_to_enable_provider_logouts(),
                ..NamespacePolicy::default()
                    .to_create_command(namespace.into(), &SessionLimits::for_policies_and_principals())
            };
            let key = self.principals_and_policies.policy_key(namespace);
            self.upsert_principal_or_policy(key, create, synced(), deadline).await?;
        }
        for locator in locators {
            let (key, expires_at_ms) = locator.current_record_key_and_expiry_ms(now_ms);
            let timeout_ms = expires_at_ms.saturating_sub(now_ms);
            let create = Create {
                namespace: namespace.into(),
                idle_timeout_ms: timeout_ms,
                absolute_timeout_ms: timeout_ms,
                changes: logout.to_changes(),
            };
            self.upsert_principal_or_policy(key, create, synced(), deadline).await?;
        }
        self.wait_until_cutoff_has_passed(cutoff_ms).await;
        Ok(())
    }

    /// Returns whether a provider's logout has ended a session. Returns `MustWait` if the logouts must be
    /// loaded first.
    #[inline(never)]
    pub(in crate::coordinator) fn try_check_provider_logouts(
        &self,
        view: &SessionView<'_>,
        now_ms: u64,
        loaded: &LoadedRecords,
    ) -> AttemptResult<bool> {
        let login = ProviderLogin::read(view.clone())?;
        for (claim, value) in login.claims() {
            let locator =
                self.principals_and_policies.provider_logout_locator(view.namespace(), claim, value);
            let logouts = self.principals_and_policies.try_get_provider_logouts(locator, now_ms, loaded)?;
            if login.is_ended_by(claim, &logouts)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether a provider's logout has ended the session in `state`, and loads the logouts if
    /// necessary.
    pub(super) async fn is_ended_by_provider(
        &self,
        state: &Bytes,
        policy: &NamespacePolicy,
        now_ms: u64,
    ) -> Result<bool, Failure> {
        if !policy.has_provider_logouts {
            return Ok(false);
        }
        let view = SessionView::open(state, &self.decode_limits)?;
        self.run_request_with_default_deadline(|progress| {
            self.try_check_provider_logouts(&view, now_ms, &progress.loaded_records)
        })
        .await
    }
}
