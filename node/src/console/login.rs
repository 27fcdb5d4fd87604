//! Console logins, which operators need to inspect sessions and change nodes. An operator presents the shared
//! password, or an API key.
//!
//! Either is accepted only if it did not cross a network unencrypted. It must arrive over TLS, from this
//! machine (through an SSH tunnel or `kubectl port-forward`), or from a proxy that reports an HTTPS connection.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{ConnectInfo, State};
use axum::http::header::{COOKIE, SET_COOKIE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures::FutureExt;
use parking_lot::Mutex;
use serde::Deserialize;
use sojourn_base::env::{Environment, Rng};
use sojourn_base::security::PasswordStore;
use sojourn_service::access::{AccessControl, LoginThrottleKey};
use sojourn_service::internal::{Operator, OperatorProfile};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::SharedConsole;
use super::error::{ConsoleError, login_required_error, node_starting_error};

const LOGIN_COOKIE_NAME: &str = "sojourn_console";

/// How long a login may go unused before it expires.
const LOGIN_IDLE_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The maximum number of concurrent logins. At the limit, a new login evicts the least recently used one.
const CONCURRENT_LOGINS_MAX: usize = 64;
/// The same for one client's API keys, so that one client cannot log all other operators out.
const LOGINS_PER_CLIENT_MAX: usize = 8;

/// The hash of a login cookie. The cookie itself is never stored.
type CookieHash = [u8; 32];

/// The console's active logins.
pub(super) struct LoginRegistry {
    console_password: Arc<PasswordStore>,
    access_control: Arc<AccessControl>,
    env: Environment,
    /// The active logins, by cookie hash.
    logins_by_cookie_hash: Mutex<BTreeMap<CookieHash, OperatorLogin>>,
}

struct OperatorLogin {
    operator: Operator,
    last_used_at: Duration,
    /// Canceled when the shared password changes, or when the operator's key or grants are revoked.
    ended: CancellationToken,
    /// Stops the task that waits for that revocation.
    _revocation_watch: Option<DropGuard>,
}

#[derive(Deserialize)]
pub(super) struct LoginParams {
    /// The shared password, or an API key.
    password: String,
}

impl LoginRegistry {
    pub(super) fn new(
        console_password: Arc<PasswordStore>,
        access_control: Arc<AccessControl>,
        env: Environment,
    ) -> Self {
        Self { console_password, access_control, env, logins_by_cookie_hash: Mutex::default() }
    }

    /// Returns whether a console password is configured, or an API key can log in.
    pub(super) fn is_login_enabled(&self) -> bool {
        !self.console_password.is_empty() || Operator::any_has_api_key(&self.access_control)
    }

    /// Returns the operator of the request's login cookie, and resets that login's idle timeout. Returns a 401
    /// error if it has no valid one.
    pub(super) fn require_login(&self, headers: &HeaderMap) -> Result<Operator, ConsoleError> {
        self.with_valid_login(headers, |login| login.last_used_at = self.env.clock.monotonic())
            .ok_or_else(login_required_error)
    }

    /// Returns the operator of the request's login. This does not reset the idle timeout, so an unattended
    /// page does not stay logged in.
    pub(super) fn find_operator(&self, headers: &HeaderMap) -> Option<Operator> {
        self.with_valid_login(headers, |_| ())
    }

    fn with_valid_login(
        &self,
        headers: &HeaderMap,
        action: impl FnOnce(&mut OperatorLogin),
    ) -> Option<Operator> {
        let now = self.env.clock.monotonic();
        let mut active = self.logins_by_cookie_hash.lock();
        active.retain(|_, login| {
            now.saturating_sub(login.last_used_at) < LOGIN_IDLE_TIMEOUT && !login.ended.is_cancelled()
        });
        // The task that cancels `ended` may not have run yet.
        let login =
            active.get_mut(&hash_cookie(login_cookie(headers)?)).filter(|login| login.operator.is_valid())?;
        action(login);
        Some(login.operator.clone())
    }

    /// Identifies an operator. For the shared password, the token is canceled when it changes.
    async fn authenticate(
        &self,
        from: SocketAddr,
        secret: &str,
    ) -> Result<(Operator, CancellationToken), ConsoleError> {
        // Reload the password now, so that a changed one works before the next periodic reload.
        self.console_password.reload();
        let password_error = self.console_password.load_error();
        let check = || {
            let password_change =
                self.console_password.verify("", secret.as_bytes()).filter(|_| password_error.is_none());
            match password_change {
                Some(ended) => Some((Operator::with_shared_password(&self.access_control), ended)),
                None => Operator::with_api_key(&self.access_control, secret.trim().as_bytes())
                    .map(|operator| (operator, CancellationToken::new())),
            }
        };
        let source = LoginThrottleKey::new(Operator::LOGIN_METHOD, &from.to_string(), "");
        if let Some(login) = self.access_control.run_password_check(source, check).await {
            return Ok(login);
        }
        let disabled = (!self.is_login_enabled()).then(|| {
            "login is disabled because api.console_password_file is not set, and no API key's client has its own grant".to_owned()
        });
        Err(match disabled.or(password_error) {
            Some(problem) => ConsoleError::new(StatusCode::SERVICE_UNAVAILABLE, problem),
            None => ConsoleError::new(StatusCode::UNAUTHORIZED, "incorrect password or API key"),
        })
    }

    /// Returns the new login's cookie value.
    fn create_login(&self, operator: Operator, ended: CancellationToken) -> String {
        let revocation_watch = operator.name().map(|_| self.cancel_when_revoked(&operator, ended.clone()));
        let cookie = URL_SAFE_NO_PAD.encode(self.env.rng.with(|rng| rng.random::<[u8; 32]>()));
        let mut active = self.logins_by_cookie_hash.lock();
        let is_own =
            |login: &OperatorLogin| operator.name().is_some() && login.operator.name() == operator.name();
        let is_at_own_limit = active.values().filter(|login| is_own(login)).count() >= LOGINS_PER_CLIENT_MAX;
        if is_at_own_limit || active.len() >= CONCURRENT_LOGINS_MAX {
            let candidates = active.iter().filter(|(_, login)| !is_at_own_limit || is_own(login));
            if let Some(oldest) =
                candidates.min_by_key(|(_, login)| login.last_used_at).map(|(hash, _)| *hash)
            {
                active.remove(&oldest);
            }
        }
        let last_used_at = self.env.clock.monotonic();
        active.insert(
            hash_cookie(&cookie),
            OperatorLogin { operator, last_used_at, ended, _revocation_watch: revocation_watch },
        );
        cookie
    }

    /// Makes a revocation final for this login, even if the grants return before its next request.
    fn cancel_when_revoked(&self, operator: &Operator, ended: CancellationToken) -> DropGuard {
        let stop = CancellationToken::new();
        let watch = operator.clone().wait_until_revoked().map(move |()| ended.cancel());
        self.env
            .spawn
            .spawn("console.revocation", Box::pin(stop.clone().run_until_cancelled_owned(watch).map(drop)));
        stop.drop_guard()
    }
}

pub(super) fn is_forwarded_https(headers: &HeaderMap) -> bool {
    headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https")
}

pub(super) async fn log_in(
    State(console): State<SharedConsole>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    headers: HeaderMap,
    Json(LoginParams { password }): Json<LoginParams>,
) -> Result<Response, ConsoleError> {
    let logins = &console.get().ok_or_else(node_starting_error)?.login_registry;
    let is_https = is_forwarded_https(&headers);
    if !from.ip().to_canonical().is_loopback() && !is_https {
        let message = "the console accepts passwords only from this machine or over HTTPS; use an SSH tunnel, \
            or set api.health_tls";
        return Err(ConsoleError::new(StatusCode::FORBIDDEN, message));
    }
    let (operator, ended) = logins.authenticate(from, &password).await?;
    operator.log_in()?;
    tracing::info!(%from, "an operator logged in to the console");
    let cookie = logins.create_login(operator, ended);
    let secure = if is_https { "; Secure" } else { "" };
    let cookie = format!("{LOGIN_COOKIE_NAME}={cookie}; Path=/console; HttpOnly; SameSite=Strict{secure}");
    Ok((StatusCode::NO_CONTENT, [(SET_COOKIE, cookie)]).into_response())
}

pub(super) async fn log_out(State(console): State<SharedConsole>, headers: HeaderMap) -> StatusCode {
    if let (Some(console), Some(cookie)) = (console.get(), login_cookie(&headers)) {
        console.login_registry.logins_by_cookie_hash.lock().remove(&hash_cookie(cookie));
    }
    StatusCode::NO_CONTENT
}

/// Returns who is logged in, or `null`. The page polls this, so it does not extend the login.
pub(super) async fn describe_operator(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
) -> Json<Option<OperatorProfile>> {
    let operator = console.get().and_then(|console| console.login_registry.find_operator(&headers));
    Json(operator.as_ref().map(Operator::profile))
}

fn hash_cookie(cookie: &str) -> CookieHash {
    *blake3::hash(cookie.as_bytes()).as_bytes()
}

fn login_cookie(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get_all(COOKIE).iter().filter_map(|cookies| cookies.to_str().ok());
    let mut pairs =
        cookies.flat_map(|cookies| cookies.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(name, _)| *name == LOGIN_COOKIE_NAME).map(|(_, value)| value)
}
