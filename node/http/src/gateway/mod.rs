//! Turns a session cookie into identity headers, for nginx `auth_request`, Envoy `ext_authz` and Traefik
//! ForwardAuth.

mod cookie;
mod credential;
mod entry;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::json;
use sojourn_base::status::{Failure, Reason};
use sojourn_grpc::AdmittedSession;
use sojourn_service::internal::admission::Lane;
use sojourn_service::service::RequestPermit;

use self::cookie::SessionCookies;
pub(crate) use self::entry::Gateway;
use crate::connection_state::ConnectionState;
use crate::response::{self, Response};
use crate::router::API_KEY_HEADER;
use crate::server::HttpServer;

/// The characters that are escaped in a user name or role, in addition to non-ASCII ones. Commas separate roles,
/// and proxies trim spaces, which would turn one user's name into another's.
const ESCAPED_IN_HEADERS: &AsciiSet = &CONTROLS.add(b'%').add(b',').add(b' ');

impl HttpServer {
    pub(crate) async fn handle_gateway_check(
        &self,
        connection: &ConnectionState,
        name: &str,
        headers: &HeaderMap,
    ) -> Response {
        let Some(gateway) = self.gateways.get(name) else {
            return response::unsupported(StatusCode::NOT_FOUND, "no http.gateway entry has this name");
        };
        let checked = self.check_session_cookies(connection, gateway, headers).await;
        checked.and_then(admission).unwrap_or_else(|failure| {
            // The response has no details, so only the log can explain a failure that a retry will not fix.
            if (has_unusable_claims(&failure) || denial_status(&failure) == StatusCode::INTERNAL_SERVER_ERROR)
                && gateway.failure_log_limiter.try_acquire(self.env.clock.monotonic(), 1, 10).is_ok()
            {
                let error = failure.clone().into_error().message;
                sojourn_base::warn!(gateway = name, error, "a gateway check failed");
            }
            denial(failure)
        })
    }

    async fn check_session_cookies(
        &self,
        connection: &ConnectionState,
        gateway: &Gateway,
        headers: &HeaderMap,
    ) -> Result<AdmittedSession, Failure> {
        let client = self.authenticate(connection, headers.get(API_KEY_HEADER).map(HeaderValue::as_bytes))?;
        self.request_service.wait_for_turn(Lane::Existing, None).await?;
        let permit = self.operations.acquire_gateway_permit(&client.caller, &gateway.config)?;
        let cookies = SessionCookies::find(headers, &gateway.config.cookie, gateway.config.cookie_format)
            .ok_or_else(Failure::not_found)?;
        let causal_token = cookies.causal_token.and_then(credential::decode_causal_token);
        let session = self.check_cookie(&permit, gateway, cookies.selected, causal_token).await?;
        // A leftover cookie must not lock the user out. But of two live sessions, a sibling domain may have
        // planted either.
        for value in cookies.shadowed {
            match self.check_cookie(&permit, gateway, value, None).await {
                Err(failure) if is_unknown(failure.reason()) || has_ended(failure.reason()) => {}
                Err(failure) => return Err(failure),
                Ok(_) => return Err(Failure::not_found()),
            }
        }
        Ok(session)
    }

    /// Checks the first session that `value` can refer to and that this region knows.
    async fn check_cookie(
        &self,
        permit: &RequestPermit<'_>,
        gateway: &Gateway,
        value: &[u8],
        causal_token: Option<Bytes>,
    ) -> Result<AdmittedSession, Failure> {
        let mut first_miss = None;
        for credential in credential::decode(value, gateway.config.cookie_format) {
            let token = causal_token.clone().or(credential.causal_token).unwrap_or_default();
            match self.operations.check_session(permit, &gateway.config, &credential.session_id, token).await
            {
                Err(failure) if is_unknown(failure.reason()) => first_miss = first_miss.or(Some(failure)),
                checked => return checked,
            }
        }
        Err(first_miss.unwrap_or_else(Failure::not_found))
    }
}

/// Returns whether no reachable replica has the session. An unreachable region may still have it.
fn is_unknown(reason: Reason) -> bool {
    matches!(reason, Reason::SessionNotFound | Reason::NotYet | Reason::SessionIncomplete)
}

fn has_ended(reason: Reason) -> bool {
    matches!(reason, Reason::SessionRevoked | Reason::SessionRotated)
}

fn has_unusable_claims(failure: &Failure) -> bool {
    failure.metadata_value("field") == Some("token_claims")
}

fn admission(session: AdmittedSession) -> Result<Response, Failure> {
    let escape = |text: &str| utf8_percent_encode(text, ESCAPED_IN_HEADERS).to_string();
    let roles: Vec<String> = session.auth.roles.iter().map(|role| escape(role)).collect();
    let identity = [
        ("sojourn-user", escape(&session.auth.principal)),
        ("sojourn-level", session.auth.level.to_string()),
        ("sojourn-roles", roles.join(",")),
        ("sojourn-session", session.session_key),
        ("sojourn-claims", URL_SAFE_NO_PAD.encode(session.claims_json)),
    ];
    let authorization = session.access_token.map(|token| ("authorization", format!("Bearer {token}")));
    let mut response = response::ok("text/plain", Bytes::new());
    for (name, value) in identity.into_iter().chain(authorization) {
        let value = value.try_into().map_err(|_| Failure::new(Reason::Internal, "invalid header value"))?;
        response.headers_mut().insert(name, value);
    }
    Ok(response)
}

/// Builds the response that rejects a request. Gateways pass it on to the browser, so it has no details.
fn denial(failure: Failure) -> Response {
    let status = denial_status(&failure);
    let error = failure.into_error();
    response::error_with_body(status, &error, &json!({ "reason": error.reason }))
}

fn denial_status(failure: &Failure) -> StatusCode {
    match failure.reason() {
        // A user must reach the login page even while a region is down. The response leaves the cookie alone, so
        // the session works again if that region returns first.
        reason if is_unknown(reason) || has_ended(reason) || reason == Reason::LoginNeeded => {
            StatusCode::UNAUTHORIZED
        }
        // Omitting a claim could grant access that it would deny, and neither a retry nor a login helps.
        _ if has_unusable_claims(failure) => StatusCode::FORBIDDEN,
        // The gateway is at fault. Status 401 would send its users to the login page in a loop.
        Reason::BadApiKey | Reason::NotGranted => StatusCode::FORBIDDEN,
        reason => match response::connect_code_and_status(reason.code()).1 {
            status @ (StatusCode::TOO_MANY_REQUESTS
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT) => status,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        },
    }
}

#[cfg(test)]
mod tests {
    use sojourn_model::session::AuthState;

    use super::*;

    #[test]
    fn user_names_and_roles_stay_text_in_headers() {
        let auth = AuthState {
            principal: " zoë\r\nSojourn-Level: 9".into(),
            roles: vec!["a,admin".into(), "100%".into()],
            ..AuthState::default()
        };
        let session = AdmittedSession {
            auth,
            session_key: String::new(),
            claims_json: "{}".into(),
            access_token: None,
        };
        let response = admission(session).unwrap();
        assert_eq!(response.headers()["sojourn-user"], "%20zo%C3%AB%0D%0ASojourn-Level:%209");
        assert_eq!(response.headers()["sojourn-roles"], "a%2Cadmin,100%25");
    }

    #[test]
    fn no_failure_admits_and_only_a_missing_session_asks_for_a_login() {
        let status = |reason: &Reason| denial(Failure::new(*reason, "")).status().as_u16();
        assert!(Reason::ALL.iter().all(|reason| [401, 403, 429, 500, 503, 504].contains(&status(reason))));
        assert_eq!(
            [Reason::SessionRevoked, Reason::NotYet, Reason::NotReady, Reason::BadApiKey]
                .each_ref()
                .map(status),
            [401, 401, 503, 403]
        );
    }
}
