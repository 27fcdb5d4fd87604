//! Slows down, logs and audits password guessing on every port that accepts passwords.
//!
//! Attempts are delayed but never rejected. Behind a proxy all clients share one address, so a lockout would
//! let anyone lock them all out. Correct passwords are delayed too, because otherwise the delay itself would
//! tell an attacker that a guess was wrong.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use super::AccessControl;

/// The number of wrong passwords for one address and user after which logins are delayed.
const FAILED_LOGINS_BEFORE_DELAY: u64 = 5;
const THROTTLED_LOGIN_DELAY: Duration = Duration::from_secs(1);
/// The time without a failed login after which the failure count of a host and user is reset.
const FAILED_LOGIN_COUNT_TTL: Duration = Duration::from_secs(60);
const FAILED_LOGIN_COUNTERS_MAX: usize = 4_096;

/// The key under which failed logins are counted: the kind of login, the remote host and the user.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoginThrottleKey {
    /// The kind of login, such as `console login`. The audit log records it as the method.
    login_kind: &'static str,
    remote_host: String,
    user: String,
}

impl LoginThrottleKey {
    /// Identifies the source of a login attempt. `address` is the remote `host:port`. Pass an empty `user`
    /// unless the name belongs to a configured user: the name is logged, and people sometimes type their
    /// password into that field.
    pub fn new(login_kind: &'static str, address: &str, user: &str) -> Self {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        Self { login_kind, remote_host: host.to_owned(), user: user.to_owned() }
    }
}

/// The number of failed logins for each `LoginThrottleKey`, and the monotonic time of its latest failure.
#[derive(Default)]
pub(super) struct FailedLogins(Mutex<BTreeMap<LoginThrottleKey, (u64, Duration)>>);

impl FailedLogins {
    fn recent_failure_count(&self, source: &LoginThrottleKey, now: Duration) -> u64 {
        let failures = self.0.lock().get(source).copied();
        failures
            .filter(|(_, failed_at)| now.saturating_sub(*failed_at) < FAILED_LOGIN_COUNT_TTL)
            .map_or(0, |(count, _)| count)
    }

    fn record_failure(&self, source: &LoginThrottleKey, now: Duration) -> u64 {
        let count = self.recent_failure_count(source, now) + 1;
        let mut sources = self.0.lock();
        sources.insert(source.clone(), (count, now));
        if sources.len() > FAILED_LOGIN_COUNTERS_MAX
            && let Some(oldest) =
                sources.iter().min_by_key(|(_, (_, at))| *at).map(|(source, _)| source.clone())
        {
            sources.remove(&oldest);
        }
        count
    }
}

impl AccessControl {
    /// Runs the password check `check`, which must return `None` for a wrong password. Each failure is
    /// counted and audited. To slow down password guessing, the check is delayed if the same client
    /// (`source`) has had too many recent failures.
    pub async fn run_password_check<T>(
        &self,
        source: LoginThrottleKey,
        check: impl FnOnce() -> Option<T>,
    ) -> Option<T> {
        if self.failed_logins.recent_failure_count(&source, self.clock.monotonic())
            >= FAILED_LOGINS_BEFORE_DELAY
        {
            tokio::time::sleep(THROTTLED_LOGIN_DELAY).await;
        }
        let login = check();
        if login.is_none() {
            let failures = self.failed_logins.record_failure(&source, self.clock.monotonic());
            let LoginThrottleKey { login_kind: method, remote_host, user } = &source;
            // Log exponentially less often, so that an attacker cannot flood the log.
            if failures.is_power_of_two() {
                sojourn_base::warn!(
                    method,
                    from = remote_host,
                    user,
                    failures,
                    "login failed: wrong password"
                );
            }
            self.record_denial(user, method, "", "WRONG_PASSWORD");
        }
        login
    }
}
