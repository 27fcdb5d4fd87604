//! Applies the session's outcome to the HTTP response: the cookie, caching headers and save failures.

use http::header::SET_COOKIE;
use http::{Response, StatusCode};

use super::caching::keep_private;
use super::config::{OnEnded, SessionConfig};
use super::cookie::{removal, set};
use super::error::{NotSaved, WebError};
use super::state::{CookieChange, State};

/// Returns the final response. Reports a failed save, sets or removes the cookie, and adds caching headers.
pub(super) fn complete<B: Default>(
    config: &SessionConfig,
    state: &State,
    response: Response<B>,
) -> Response<B> {
    let mut response = match &state.not_saved {
        Some((problem, error)) => refuse(config.on_ended, *problem, error, response),
        None => response,
    };
    let cookie = match state.cookie {
        CookieChange::Keep => None,
        CookieChange::Set if !state.owns_the_cookie() => None,
        CookieChange::Set => state.content().and_then(|content| set(&config.cookie, &content)),
        CookieChange::Remove => removal(&config.cookie),
    };
    let is_for_all = state.is_for_all && state.not_saved.is_none();
    if let Some(cookie) = cookie {
        response.headers_mut().append(SET_COOKIE, cookie);
        // Ignore `allow_shared_caching` here, because a shared cache would give this user's cookie to other
        // users.
        keep_private(response.headers_mut(), "no-store");
    } else if state.is_used && !is_for_all {
        keep_private(response.headers_mut(), "private");
    }
    response
}

/// Reports that session changes were not saved. Replaces a non-error response with an empty error response,
/// unless `OnEnded::PassOn` applies. Always adds the cause to the response's extensions.
fn refuse<B: Default>(
    on_ended: OnEnded,
    problem: NotSaved,
    error: &WebError,
    mut response: Response<B>,
) -> Response<B> {
    let status = match problem {
        NotSaved::Ended | NotSaved::Superseded if on_ended == OnEnded::PassOn => None,
        NotSaved::Ended | NotSaved::Superseded | NotSaved::Unwritten => Some(error.status()),
        NotSaved::NotLoggedOut => Some(StatusCode::SERVICE_UNAVAILABLE),
    };
    let is_error = response.status().is_client_error() || response.status().is_server_error();
    if let Some(status) = status.filter(|_| !is_error) {
        response = Response::new(B::default());
        *response.status_mut() = status;
    }
    response.extensions_mut().insert(problem);
    response.extensions_mut().insert(error.clone());
    response
}
