//! Applies the session's outcome to the HTTP response: the cookie, caching headers and save failures.

use http::header::SET_COOKIE;
use http::{Response, StatusCode};

use super::backend::SessionBackend;
use super::caching::mark_response_private;
use super::config::OnEnded;
use super::cookie::{build_cookie_removal_header, build_set_cookie_header};
use super::error::{NotSaved, WebError};
use super::state::{CookieChange, RequestSessionState};

/// Updates the handler's response from the request's session state. Reports a failed save, sets or removes
/// the cookie, and adds caching headers.
pub(super) fn finalize_response<B: Default>(
    backend: &SessionBackend,
    state: &RequestSessionState,
    response: Response<B>,
) -> Response<B> {
    let config = &backend.config;
    let mut response = match &state.save_failure {
        Some((not_saved, error)) => report_save_failure(config.on_ended, *not_saved, error, response),
        None => response,
    };
    let cookie = match state.cookie_change {
        CookieChange::Keep => None,
        CookieChange::Set if !state.may_set_cookie() => None,
        CookieChange::Set => {
            let cookie = if state.is_interim() { &*backend.interim_cookie } else { &config.cookie };
            state.cookie_payload().and_then(|payload| build_set_cookie_header(cookie, &payload))
        }
        CookieChange::Remove => build_cookie_removal_header(&config.cookie),
    };
    let allows_shared_caching = state.allows_shared_caching && state.save_failure.is_none();
    let interim_removal = state.interim_cookie_removal(&backend.interim_cookie);
    if cookie.is_some() || interim_removal.is_some() {
        for header in cookie.into_iter().chain(interim_removal) {
            response.headers_mut().append(SET_COOKIE, header);
        }
        // Ignore `allow_shared_caching` here, because a shared cache would give this user's cookie to other
        // users.
        mark_response_private(response.headers_mut(), "no-store");
    } else if state.is_used_by_handler && !allows_shared_caching {
        mark_response_private(response.headers_mut(), "private");
    }
    response
}

/// Replaces a successful HTTP response with an empty error response, because the session's changes were not
/// saved. The cause is always added to the response's extensions.
///
/// The original response is kept in two cases:
///
/// - It is already an error.
/// - `on_ended` is `OnEnded::PassOn`, and the save failed because the session had ended or its ID had been
///   rotated.
fn report_save_failure<B: Default>(
    on_ended: OnEnded,
    not_saved: NotSaved,
    error: &WebError,
    mut response: Response<B>,
) -> Response<B> {
    let status = match not_saved {
        NotSaved::Ended | NotSaved::Superseded if on_ended == OnEnded::PassOn => None,
        NotSaved::Ended | NotSaved::Superseded | NotSaved::Unwritten => Some(error.status()),
        NotSaved::NotLoggedOut => Some(StatusCode::SERVICE_UNAVAILABLE),
    };
    let is_error = response.status().is_client_error() || response.status().is_server_error();
    if let Some(status) = status.filter(|_| !is_error) {
        response = Response::new(B::default());
        *response.status_mut() = status;
    }
    response.extensions_mut().insert(not_saved);
    response.extensions_mut().insert(error.clone());
    response
}
