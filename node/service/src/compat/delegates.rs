//! The released methods of `RequestCoordinator` that now belong to `Policies` or `Principals`.

use std::sync::Arc;

use sojourn_base::status::Failure;
use sojourn_model::directory::NamespacePolicy;
use sojourn_model::session::Key;

use crate::coordinator::{
    Deadline, GlobalLogoutOutcome, ListedSession, LogoutToken, PolicyPage, PrincipalName, RequestCoordinator,
    RevocationReceipt, RevocationWaitOptions, TokenSubject, WriteOptions,
};

impl RequestCoordinator {
    #[doc(hidden)]
    pub async fn policy(&self, namespace: &str) -> Result<Arc<NamespacePolicy>, Failure> {
        self.policies().policy(namespace).await
    }

    #[doc(hidden)]
    pub async fn set_policy(
        &self,
        namespace: &str,
        policy: &NamespacePolicy,
        client_options: WriteOptions,
        deadline: Deadline,
    ) -> Result<Arc<NamespacePolicy>, Failure> {
        self.policies().set_policy(namespace, policy, client_options, deadline).await
    }

    #[doc(hidden)]
    pub async fn revoke_all_sessions_in_namespace(
        &self,
        namespace: &str,
        client_options: WriteOptions,
        wait: RevocationWaitOptions,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        self.policies().revoke_all_sessions_in_namespace(namespace, client_options, wait, deadline).await
    }

    #[doc(hidden)]
    pub async fn list_policies(&self, after: Option<Key>, items_max: usize) -> Result<PolicyPage, Failure> {
        self.policies().list_policies(after, items_max).await
    }

    #[doc(hidden)]
    pub async fn load_login_time_ms(
        &self,
        namespace: &str,
        name: &str,
        key: Key,
        now_ms: u64,
    ) -> Result<Option<u64>, Failure> {
        self.principals().load_login_time_ms(namespace, name, key, now_ms).await
    }

    #[doc(hidden)]
    pub async fn revoke_principal_session(
        &self,
        name: PrincipalName<'_>,
        key: Key,
        reason: &str,
        options: WriteOptions,
        wait: RevocationWaitOptions,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        self.principals().revoke_principal_session(name, key, reason, options, wait, deadline).await
    }

    #[doc(hidden)]
    pub async fn revoke_token_session(
        &self,
        subject: TokenSubject<'_>,
        reason: &str,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        self.principals().revoke_token_session(subject, reason, deadline).await
    }

    #[doc(hidden)]
    pub async fn revoke_all_sessions(
        &self,
        name: PrincipalName<'_>,
        exempt_session: Option<Key>,
        options: WriteOptions,
        wait: RevocationWaitOptions,
        deadline: Deadline,
    ) -> Result<RevocationReceipt, Failure> {
        self.principals().revoke_all_sessions(name, exempt_session, options, wait, deadline).await
    }

    #[doc(hidden)]
    pub async fn log_out_principal(
        &self,
        name: PrincipalName<'_>,
        exempt_session: Option<Key>,
        options: WriteOptions,
        wait: RevocationWaitOptions,
        deadline: Deadline,
    ) -> Result<GlobalLogoutOutcome, Failure> {
        self.principals().log_out_principal(name, exempt_session, options, wait, deadline).await
    }

    #[doc(hidden)]
    pub async fn apply_provider_logout(
        &self,
        namespace: &str,
        token: &LogoutToken,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        self.principals().apply_provider_logout(namespace, token, deadline).await
    }

    #[doc(hidden)]
    pub async fn apply_provider_logout_issued_at(
        &self,
        namespace: &str,
        token: &LogoutToken,
        issued_at_s: u64,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        self.principals().apply_provider_logout_issued_at(namespace, token, issued_at_s, deadline).await
    }

    #[doc(hidden)]
    pub async fn list_sessions(
        &self,
        name: PrincipalName<'_>,
        deadline: Deadline,
    ) -> Result<Vec<ListedSession>, Failure> {
        self.principals().list_sessions(name, deadline).await
    }
}
