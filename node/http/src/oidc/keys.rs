//! Keeps a provider's public keys current in the background, so that a logout rarely waits for them.

use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::jwk::Jwk;
use sojourn_base::env::Environment;
use sojourn_base::rate_limiter::RateLimiter;
use sojourn_service::service::tokens::ProviderCheck;
use tokio::sync::watch;

use super::client::ProviderClient;
use super::reporter::Reporter;

/// How often the keys are fetched, so that a withdrawn key stops working.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5 * 60);
/// The time until a failed fetch is repeated, unless a token is waiting.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// How long keys stay in use while fetching fails. Losing logouts is worse than trusting a key for longer.
const KEYS_USABLE_FOR: Duration = Duration::from_secs(24 * 60 * 60);
/// Anyone can trigger a fetch, with a token that no cached key signed.
const FETCHES_PER_SECOND_MAX: u32 = 1;
const FETCH_BURST_S: u64 = 3;

/// Fetches are numbered from 1, in the order in which they start.
#[derive(Default)]
struct State {
    keys: Arc<[Jwk]>,
    /// The monotonic time at which `keys` were fetched.
    fetched_at: Duration,
    last_started: u64,
    last_succeeded: u64,
    last_failed: u64,
}

#[derive(Default)]
pub(super) struct ProviderKeys {
    state: watch::Sender<State>,
    /// Tokens are waiting until this fetch, or a later one, succeeds.
    wanted_fetch: watch::Sender<u64>,
}

impl ProviderKeys {
    pub(super) fn cached(&self, now: Duration) -> Arc<[Jwk]> {
        let state = self.state.borrow();
        if now.saturating_sub(state.fetched_at) < KEYS_USABLE_FOR {
            state.keys.clone()
        } else {
            Arc::default()
        }
    }

    /// Requests a new fetch, and returns its number. A fetch in flight may predate a key rotation.
    pub(super) fn request_fetch(&self) -> u64 {
        let fetch = self.state.borrow().last_started + 1;
        self.wanted_fetch.send_modify(|wanted| *wanted = fetch.max(*wanted));
        fetch
    }

    /// Waits until `fetch` or a later one has succeeded.
    pub(super) async fn wait_for_success(&self, fetch: u64) {
        let _ = self.state.subscribe().wait_for(|state| state.last_succeeded >= fetch).await;
    }

    /// Waits until `fetch` has failed. Never returns once it or a later one has succeeded.
    pub(super) async fn wait_for_failure(&self, fetch: u64) {
        let has_failed = |state: &State| state.last_failed >= fetch && state.last_succeeded < fetch;
        let _ = self.state.subscribe().wait_for(has_failed).await;
    }

    /// Fetches the keys immediately, periodically and on request. Never returns.
    pub(super) async fn keep_current(&self, client: &ProviderClient, reporter: &Reporter, env: &Environment) {
        let limiter = RateLimiter::default();
        let mut wanted_fetch = self.wanted_fetch.subscribe();
        loop {
            while let Err(wait) =
                limiter.try_acquire(env.clock.monotonic(), FETCHES_PER_SECOND_MAX, FETCH_BURST_S)
            {
                tokio::time::sleep(wait).await;
            }
            self.state.send_modify(|state| state.last_started += 1);
            let fetched = client.fetch_keys(env).await;
            reporter.set_problem(ProviderCheck::Keys, fetched.as_ref().err().map(ToString::to_string));
            let interval = if fetched.is_ok() { REFRESH_INTERVAL } else { RETRY_INTERVAL };
            self.state.send_modify(|state| match fetched {
                Ok(keys) => {
                    state.keys = keys;
                    state.fetched_at = env.clock.monotonic();
                    state.last_succeeded = state.last_started;
                }
                Err(_) => state.last_failed = state.last_started,
            });
            let last_succeeded = self.state.borrow().last_succeeded;
            let _ = tokio::time::timeout(interval, wanted_fetch.wait_for(|wanted| *wanted > last_succeeded))
                .await;
        }
    }
}
