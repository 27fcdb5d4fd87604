//! Verifies and applies a provider's logout tokens. Most providers send a token only once, so a token whose key is
//! missing is kept until the keys can be fetched.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_base::env::Environment;
use sojourn_base::status::{Failure, Reason};
use sojourn_grpc::HttpOperations;
use sojourn_service::access::AccessControl;
use sojourn_service::coordinator::LogoutToken;
use sojourn_service::service::tokens::{ProviderCheck, ProviderStatuses};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::client::ProviderClient;
use super::keys::ProviderKeys;
use super::limits::HostLimits;
use super::logout_token::{UnverifiedToken, invalid_token};
use super::reporter::Reporter;

/// How long the response waits for a pending token's outcome.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(10);
/// The approximate memory of a pending token's task, without the token and its claims.
const PENDING_TASK_BYTES: usize = 2 << 10;
/// Pending tokens are all released by one fetch, and can then exceed the node's limits. Nobody else retries them.
const PENDING_WRITE_RETRIES_MAX: u32 = 600;
const PENDING_WRITE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A provider whose logout tokens the node accepts.
pub(crate) struct Provider {
    client: ProviderClient,
    keys: ProviderKeys,
    pub(super) limits: Mutex<HostLimits>,
    pub(super) reporter: Reporter,
    operations: Arc<HttpOperations>,
    access_control: Arc<AccessControl>,
    env: Environment,
    stopped: CancellationToken,
}

/// A logout whose claims were valid when it arrived.
struct Logout {
    claims: LogoutToken,
    issued_at_s: u64,
    peer_address: String,
}

impl Provider {
    pub(crate) fn new(
        client: ProviderClient,
        statuses: &Arc<ProviderStatuses>,
        operations: &Arc<HttpOperations>,
        access_control: &Arc<AccessControl>,
        env: &Environment,
    ) -> Self {
        let reporter = Reporter::new(client.config.name.clone(), statuses.clone(), env.clock.clone());
        reporter.set_problem(ProviderCheck::Settings, client.find_stray_space());
        Self {
            client,
            keys: ProviderKeys::default(),
            limits: Mutex::default(),
            reporter,
            operations: operations.clone(),
            access_control: access_control.clone(),
            env: env.clone(),
            stopped: CancellationToken::new(),
        }
    }

    /// Keeps the keys current until `stopping` is canceled, and then drops the tokens that still wait for them.
    pub(crate) async fn run(self: Arc<Self>, stopping: CancellationToken) {
        let check_issuer = async {
            self.keys.wait_for_success(1).await;
            if let Some(problem) = self.client.find_wrong_issuer(&self.env).await {
                self.reporter.set_problem(ProviderCheck::Tokens, Some(problem));
            }
        };
        let fetch_keys = self.keys.keep_current(&self.client, &self.reporter, &self.env);
        stopping.run_until_cancelled(futures::future::join(fetch_keys, check_issuer)).await;
        self.stopped.cancel();
    }

    /// Ends the sessions that `token` names, and reports the outcome.
    pub(super) async fn log_out(self: &Arc<Self>, token: String, peer_address: &str) -> Result<(), Failure> {
        let (logout, is_verified) = self.validate(&token, peer_address)?;
        if !is_verified {
            return self.defer(token, logout).await;
        }
        let outcome = self.write(&logout).await;
        self.report_write(&logout, outcome)
    }

    /// Checks the claims on arrival, so that a token cannot expire while it waits. Also returns whether a cached key
    /// signed it.
    fn validate(&self, token: &str, peer_address: &str) -> Result<(Logout, bool), Failure> {
        let config = &self.client.config;
        let token = UnverifiedToken::parse(token)
            .inspect_err(|failure| self.reporter.record_rejected(peer_address, failure))?;
        let is_verified = self.is_signed_by_cached_key(&token);
        let now_ms = self.env.clock.wall_ms();
        let (claims, issued_at_s) = token.validate_claims(config, now_ms).inspect_err(|failure| {
            // Any user can obtain a signed ID token, which must not raise an alert.
            if !is_verified || !token.has_logout_event() {
                return self.reporter.record_rejected(peer_address, failure);
            }
            self.reporter.record_failed(peer_address, failure);
            if let Some(mismatch) = token.describe_mismatch(config) {
                self.reporter.set_problem(ProviderCheck::Tokens, Some(mismatch));
            }
        })?;
        // Even if the provider's clock is ahead, a delayed logout must spare the logins after its arrival.
        let issued_at_s = issued_at_s.min(now_ms / 1_000);
        Ok((Logout { claims, issued_at_s, peer_address: peer_address.to_owned() }, is_verified))
    }

    fn is_signed_by_cached_key(&self, token: &UnverifiedToken<'_>) -> bool {
        self.keys.cached(self.env.clock.monotonic()).iter().any(|key| token.is_signed_by(key))
    }

    /// Passes the token to a task that outlives the request and its connection.
    async fn defer(self: &Arc<Self>, token: String, logout: Logout) -> Result<(), Failure> {
        // The claims are at most as large as the token.
        let bytes = PENDING_TASK_BYTES + 2 * token.len();
        let reserved = self.limits.lock().reserve_pending(&logout.peer_address, bytes);
        reserved.inspect_err(|failure| self.reporter.record_rejected(&logout.peer_address, failure))?;
        self.reporter.update(|status| status.pending += 1);
        let fetch = self.keys.request_fetch();
        let (outcome_tx, outcome_rx) = oneshot::channel();
        let provider = self.clone();
        let task = async move {
            let outcome = provider.finish_pending(&token, &logout, fetch).await;
            provider.limits.lock().release_pending(&logout.peer_address, bytes);
            provider.reporter.update(|status| status.pending -= 1);
            drop(outcome_tx.send(outcome));
        };
        self.env.spawn.spawn("http.oidc_pending_logout", Box::pin(task));
        tokio::select! {
            biased;
            Ok(outcome) = outcome_rx => outcome,
            _ = tokio::time::timeout(RESPONSE_WAIT_MAX, self.keys.wait_for_failure(fetch)) => {
                let message = "the logout is pending, and is applied once the provider's keys have verified it";
                Err(Failure::new(Reason::NotReady, message))
            }
        }
    }

    async fn finish_pending(&self, token: &str, logout: &Logout, fetch: u64) -> Result<(), Failure> {
        let verified = self.verify_after_fetch(token, fetch).await;
        verified.inspect_err(|failure| self.reporter.record_rejected(&logout.peer_address, failure))?;
        let mut retries = 0;
        loop {
            // Boxed, so that the task stays small while it waits.
            let outcome = Box::pin(self.write(logout)).await;
            if !outcome.as_ref().is_err_and(is_temporary)
                || retries == PENDING_WRITE_RETRIES_MAX
                || self.stopped.is_cancelled()
            {
                return self.report_write(logout, outcome);
            }
            retries += 1;
            self.stopped.run_until_cancelled(tokio::time::sleep(PENDING_WRITE_RETRY_DELAY)).await;
        }
    }

    async fn verify_after_fetch(&self, token: &str, fetch: u64) -> Result<(), Failure> {
        // The fetch that was in flight when the token arrived can verify it, but cannot prove it forged.
        for fetch in [fetch - 1, fetch] {
            if self.stopped.run_until_cancelled(self.keys.wait_for_success(fetch)).await.is_none() {
                return Err(Failure::new(
                    Reason::NotReady,
                    "the node stopped before it had the provider's keys",
                ));
            }
            if self.is_signed_by_cached_key(&UnverifiedToken::parse(token)?) {
                return Ok(());
            }
        }
        Err(invalid_token("signed by a key of the provider"))
    }

    async fn write(&self, logout: &Logout) -> Result<(), Failure> {
        let config = &self.client.config;
        let caller = self.access_control.caller_for_client(&config.client_name());
        self.operations
            .apply_provider_logout_issued_at(&caller, &config.namespace, &logout.claims, logout.issued_at_s)
            .await
    }

    fn report_write(&self, logout: &Logout, outcome: Result<(), Failure>) -> Result<(), Failure> {
        match &outcome {
            Ok(()) => self.reporter.record_applied(),
            // The token is a replay or names no session, so nothing is lost.
            Err(failure) if failure.reason() == Reason::InvalidField => {
                self.reporter.record_rejected(&logout.peer_address, failure);
            }
            Err(failure) => {
                self.reporter.record_failed(&logout.peer_address, failure);
                if failure.reason() == Reason::NotGranted {
                    self.reporter
                        .set_problem(ProviderCheck::Tokens, Some(failure.clone().into_error().message));
                }
            }
        }
        outcome
    }
}

fn is_temporary(failure: &Failure) -> bool {
    !matches!(failure.reason(), Reason::InvalidField | Reason::NotGranted)
}
