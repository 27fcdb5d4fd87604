//! Turns a session cookie into identity headers, for nginx `auth_request`, Envoy `ext_authz` and Traefik
//! ForwardAuth.

mod cookie;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::json;
use sojourn_base::status::{Failure, Reason};
use sojourn_config::GatewayConfig;
use sojourn_grpc::AdmittedSession;
use sojourn_service::service::is_well_formed_session_id;

use self::cookie::SessionCookie;
use crate::connection::ConnectionState;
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
        self.check_session_cookie(connection, gateway, headers)
            .await
            .and_then(admission)
            .unwrap_or_else(denial)
    }

    async fn check_session_cookie(
        &self,
        connection: &ConnectionState,
        gateway: &GatewayConfig,
        headers: &HeaderMap,
    ) -> Result<AdmittedSession, Failure> {
        let client = self.authenticate(connection, headers.get(API_KEY_HEADER).map(HeaderValue::as_bytes))?;
        let permit = self.operations.acquire_gateway_permit(&client.caller, gateway)?;
        let cookie = SessionCookie::find(headers, &gateway.cookie, gateway.cookie_format);
        let SessionCookie { session_id, causal_token } = cookie
            .filter(|cookie| is_well_formed_session_id(&cookie.session_id))
            .ok_or_else(Failure::not_found)?;
        match self.operations.check_session(&permit, gateway, &session_id, causal_token).await {
            // A corrupt causal token must not lock the user out, and the session ID alone is the credential.
            Err(failure) if failure.reason() == Reason::MalformedToken => {
                self.operations.check_session(&permit, gateway, &session_id, Bytes::new()).await
            }
            checked => checked,
        }
    }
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
    let status = match failure.reason() {
        Reason::SessionNotFound | Reason::SessionRevoked | Reason::SessionRotated | Reason::LoginNeeded => {
            StatusCode::UNAUTHORIZED
        }
        // The gateway is at fault. Status 401 would send its users to the login page in a loop.
        Reason::BadApiKey | Reason::NotGranted => StatusCode::FORBIDDEN,
        reason => match response::connect_code_and_status(reason.code()).1 {
            status @ (StatusCode::TOO_MANY_REQUESTS
            | StatusCode::SERVICE_UNAVAILABLE
            | StatusCode::GATEWAY_TIMEOUT) => status,
            _ => StatusCode::INTERNAL_SERVER_ERROR,
        },
    };
    let error = failure.into_error();
    response::error_with_body(status, &error, &json!({ "reason": error.reason }))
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
    fn no_failure_admits_and_only_an_ended_session_asks_for_a_login() {
        let status = |reason: &Reason| denial(Failure::new(*reason, "")).status().as_u16();
        assert!(Reason::ALL.iter().all(|reason| [401, 403, 429, 500, 503, 504].contains(&status(reason))));
        assert_eq!(
            [Reason::SessionRevoked, Reason::NotYet, Reason::BadApiKey].each_ref().map(status),
            [401, 503, 403]
        );
    }
}
