//! Logs and counts a provider's problems and logouts. Providers rarely show a response to anyone, so this is how
//! an operator learns that sessions stayed valid.

use std::sync::Arc;

use sojourn_base::env::Clock;
use sojourn_base::rate_limiter::RateLimiter;
use sojourn_base::status::Failure;
use sojourn_service::service::tokens::{ProviderCheck, ProviderStatus, ProviderStatuses};

pub(super) struct Reporter {
    provider: String,
    statuses: Arc<ProviderStatuses>,
    clock: Arc<dyn Clock>,
    rejection_log_limiter: RateLimiter,
    /// Separate, so that a flood of forged tokens cannot hide a lost logout.
    failure_log_limiter: RateLimiter,
}

impl Reporter {
    pub(super) fn new(provider: String, statuses: Arc<ProviderStatuses>, clock: Arc<dyn Clock>) -> Self {
        Self {
            provider,
            statuses,
            clock,
            rejection_log_limiter: RateLimiter::default(),
            failure_log_limiter: RateLimiter::default(),
        }
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut ProviderStatus) -> T) -> T {
        self.statuses.update(&self.provider, change)
    }

    /// Records the result of a check, and logs it if it has changed.
    pub(super) fn set_problem(&self, check: ProviderCheck, problem: Option<String>) {
        let previous = self.update(|status| match problem.clone() {
            Some(problem) => status.problems.insert(check, problem),
            None => status.problems.remove(&check),
        });
        if previous == problem {
            return;
        }
        if let Some(problem) = problem {
            sojourn_base::warn!(
                provider = self.provider,
                problem,
                "logouts from an OIDC provider may be lost"
            );
        } else {
            sojourn_base::info!(
                provider = self.provider,
                ?check,
                "a problem with an OIDC provider is resolved"
            );
        }
    }

    pub(super) fn record_applied(&self) {
        self.update(|status| status.applied += 1);
        self.set_problem(ProviderCheck::Tokens, None);
    }

    /// Records a request that is a replay, or is not known to come from the provider.
    pub(super) fn record_rejected(&self, from: &str, failure: &Failure) {
        self.update(|status| status.rejected += 1);
        self.log(&self.rejection_log_limiter, from, failure, "rejected a logout token");
    }

    /// Records that a logout token which the provider signed was not applied.
    pub(super) fn record_failed(&self, from: &str, failure: &Failure) {
        self.update(|status| status.failed += 1);
        self.log(
            &self.failure_log_limiter,
            from,
            failure,
            "rejected a logout token that the provider signed",
        );
    }

    fn log(&self, limiter: &RateLimiter, from: &str, failure: &Failure, message: &str) {
        if limiter.try_acquire(self.clock.monotonic(), 1, 10).is_ok() {
            let error = failure.clone().into_error().message;
            sojourn_base::warn!(provider = self.provider, from, error, "{message}");
        }
    }
}
