//! A configured gateway, with the state that its checks share.

use sojourn_base::rate_limiter::RateLimiter;
use sojourn_config::internal::GatewaySettings;

/// One `[[http.gateway]]` entry.
pub(crate) struct Gateway {
    pub(super) config: GatewaySettings,
    pub(super) failure_log_limiter: RateLimiter,
}

impl Gateway {
    pub(crate) fn new(config: &GatewaySettings) -> Self {
        Self { config: config.clone(), failure_log_limiter: RateLimiter::default() }
    }
}
