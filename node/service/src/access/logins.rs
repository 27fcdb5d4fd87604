//! Slows down, logs and audits password guessing, on every port that takes passwords.
//!
//! Attempts are delayed, never rejected: behind a proxy all clients share an address, and a lockout would let anyone
//! lock them out. Correct passwords wait too, or a guesser could take the delay itself for the response.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use super::Access;

/// Wrong passwords from one address for one user that cause no delay.
const FREE_FAILURES: u64 = 5;
const DELAY: Duration = Duration::from_secs(1);
/// Failures are forgotten after this long without another one.
const MEMORY: Duration = Duration::from_secs(60);
const SOURCES_MAX: usize = 4_096;

/// Who tries to log in where.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoginSource {
    /// The method in the audit log.
    method: &'static str,
    host: String,
    user: String,
}

impl LoginSource {
    /// `address` is `host:port`. `user` must be empty unless it is configured, because people type passwords into the
    /// wrong field.
    pub fn new(method: &'static str, address: &str, user: &str) -> Self {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        Self { method, host: host.to_owned(), user: user.to_owned() }
    }
}

/// How often each source has failed, and when it last did.
#[derive(Default)]
pub(super) struct FailedLogins(Mutex<BTreeMap<LoginSource, (u64, Duration)>>);

impl FailedLogins {
    fn count(&self, source: &LoginSource, now: Duration) -> u64 {
        let failures = self.0.lock().get(source).copied();
        failures.filter(|(_, at)| now.saturating_sub(*at) < MEMORY).map_or(0, |(count, _)| count)
    }

    fn add(&self, source: &LoginSource, now: Duration) -> u64 {
        let count = self.count(source, now) + 1;
        let mut sources = self.0.lock();
        sources.insert(source.clone(), (count, now));
        if sources.len() > SOURCES_MAX
            && let Some(oldest) =
                sources.iter().min_by_key(|(_, (_, at))| *at).map(|(source, _)| source.clone())
        {
            sources.remove(&oldest);
        }
        count
    }
}

impl Access {
    /// Checks a password with `check`, which returns `None` for a wrong one.
    pub async fn log_in<T>(&self, source: LoginSource, check: impl FnOnce() -> Option<T>) -> Option<T> {
        if self.failed_logins.count(&source, self.clock.monotonic()) >= FREE_FAILURES {
            tokio::time::sleep(DELAY).await;
        }
        let login = check();
        if login.is_none() {
            let failures = self.failed_logins.add(&source, self.clock.monotonic());
            let LoginSource { method, host, user } = &source;
            // A guesser must not flood the log.
            if failures.is_power_of_two() {
                sojourn_base::warn!(method, from = host, user, failures, "login failed: wrong password");
            }
            self.record_denial(user, method, "", "WRONG_PASSWORD");
        }
        login
    }
}
