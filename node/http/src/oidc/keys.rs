//! Finds and caches a provider's public keys.

use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::jwk::Jwk;
use parking_lot::Mutex;
use serde_json::Value;
use sojourn_base::env::Environment;
use sojourn_base::status::{Failure, Reason};
use sojourn_config::OidcProviderConfig;

use super::fetch::{FetchError, Fetcher};

/// How long keys are used before they are fetched again, so that a withdrawn key stops working.
const KEYS_FRESH_FOR: Duration = Duration::from_secs(10 * 60);
/// How long keys stay in use while fetching fails. Losing logouts is worse than trusting a key for longer.
const KEYS_USABLE_FOR: Duration = Duration::from_secs(24 * 60 * 60);
/// The minimum time between fetches, which anyone can trigger with a token that no cached key signed.
const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The maximum number of keys, each of which a token without a key ID is checked against.
const KEYS_MAX: usize = 64;

pub(super) struct ProviderKeys {
    fetcher: Fetcher,
    /// The keys, and the monotonic time at which they were fetched.
    cached: Mutex<Option<(Arc<[Jwk]>, Duration)>>,
    /// The monotonic time of the latest fetch, and whether it succeeded. Locked during a fetch, so that
    /// concurrent requests share it.
    last_fetch: tokio::sync::Mutex<Option<(Duration, bool)>>,
}

impl ProviderKeys {
    pub(super) fn new(fetcher: Fetcher) -> Self {
        Self { fetcher, cached: Mutex::default(), last_fetch: tokio::sync::Mutex::default() }
    }

    /// Returns whether one of the provider's keys satisfies `is_wanted`. Fails if none does, but the provider
    /// could not be asked for its current keys. `key_id` is the ID of the key that the token names.
    pub(super) async fn has_key(
        &self,
        config: &OidcProviderConfig,
        env: &Environment,
        key_id: Option<&str>,
        is_wanted: impl Fn(&Jwk) -> bool,
    ) -> Result<bool, Failure> {
        let is_cached = |age_max: Duration| {
            let cached = self.cached.lock().clone();
            let age = |fetched_at| env.clock.monotonic().saturating_sub(fetched_at);
            cached.is_some_and(|(keys, fetched_at)| age(fetched_at) < age_max && keys.iter().any(&is_wanted))
        };
        if is_cached(KEYS_FRESH_FOR) {
            return Ok(true);
        }
        let is_unknown = |id| {
            let has_id = |key: &Jwk| key.common.key_id.as_deref() == Some(id);
            !self.cached.lock().as_ref().is_some_and(|(keys, _)| keys.iter().any(has_id))
        };
        let may_be_new_key = key_id.is_some_and(is_unknown);
        let is_current = self.refresh(config, env, may_be_new_key).await;
        match is_cached(KEYS_USABLE_FOR) {
            false if !is_current => Err(Failure::new(Reason::NotReady, "cannot fetch the provider's keys")),
            is_found => Ok(is_found),
        }
    }

    /// Fetches the keys, unless that was tried very recently. Returns whether the latest fetch succeeded.
    ///
    /// If the token may have a new key, this waits for the next permitted fetch instead. Rejecting the token
    /// would lose its logout, and anyone can make sure that the latest fetch is always recent.
    async fn refresh(&self, config: &OidcProviderConfig, env: &Environment, may_be_new_key: bool) -> bool {
        let requested_at = env.clock.monotonic();
        let mut last_fetch = self.last_fetch.lock().await;
        if let Some((fetched_at, has_succeeded)) = *last_fetch
            && let Some(wait) = (fetched_at + FETCH_INTERVAL_MIN).checked_sub(env.clock.monotonic())
        {
            if !may_be_new_key || !has_succeeded || fetched_at > requested_at {
                return has_succeeded;
            }
            tokio::time::sleep(wait).await;
        }
        let fetched = self.fetch(config, env).await;
        let now = env.clock.monotonic();
        *last_fetch = Some((now, fetched.is_ok()));
        match fetched {
            Ok(keys) => *self.cached.lock() = Some((keys, now)),
            Err(ref error) => {
                sojourn_base::warn!(provider = config.name, %error, "cannot fetch the keys of an OIDC provider");
                return false;
            }
        }
        true
    }

    async fn fetch(&self, config: &OidcProviderConfig, env: &Environment) -> Result<Arc<[Jwk]>, FetchError> {
        let mut jwks_uri = config.jwks_uri.clone();
        if jwks_uri.is_empty() {
            let url = format!("{}/.well-known/openid-configuration", config.issuer.trim_end_matches('/'));
            let discovery = self.fetcher.get_json(&url, env).await?;
            if discovery["issuer"] != config.issuer {
                return Err(FetchError::Content("the discovery document names a different issuer"));
            }
            discovery["jwks_uri"].as_str().unwrap_or_default().clone_into(&mut jwks_uri);
        }
        let set = self.fetcher.get_json(&jwks_uri, env).await?;
        let keys = set["keys"].as_array().filter(|keys| keys.len() <= KEYS_MAX);
        let keys = keys.ok_or(FetchError::Content("the response is not a set of at most 64 keys"))?;
        // Skip the keys of unsupported types, as RFC 7517 recommends.
        Ok(keys.iter().filter_map(|key: &Value| serde_json::from_value(key.clone()).ok()).collect())
    }
}
