//! The operations of the HTTP port that are not gRPC methods: gateway checks and OIDC back-channel logout.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_base::status::{Failure, Reason};
use sojourn_config::GatewayConfig;
use sojourn_model::session::AuthState;
use sojourn_proto::token::v1::MintRequest;

use super::access_tokens::{AccessTokenService, TokenSession, sid_claim};
use super::recent_tokens::{RecentTokens, TokenInputs};
use crate::access::{Caller, Method, Role};
use crate::coordinator::{LogoutToken, ReadOptions, SessionOperation};
use crate::service::{RequestPermit, SessionRequestService};

const GATEWAY_CHECK: Method = Method::new("GatewayCheck", Role::App);
const BACKCHANNEL_LOGOUT: Method = Method::logout("BackchannelLogout", Role::App);

/// How long a gateway check waits for the writes of a causal token. The Django engine waits as long.
const CAUSAL_WAIT: Duration = Duration::from_millis(500);
/// The deadline of a gateway check's read without a causal token.
const GATEWAY_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs gateway checks and back-channel logouts through the request service.
pub struct HttpOperations {
    service: Arc<SessionRequestService>,
    tokens: AccessTokenService,
    recent_tokens: Mutex<RecentTokens>,
}

/// A live session that a gateway may admit.
pub struct AdmittedSession {
    /// The session's login, which is empty if it has none.
    pub auth: AuthState,
    /// The session key in hexadecimal.
    pub session_key: String,
    /// The attributes that the namespace's policy lists as claims, as a JSON object.
    pub claims_json: String,
    /// An access token, if the gateway has an audience and the session has a login.
    pub access_token: Option<String>,
}

impl HttpOperations {
    /// Unstable. Creates the operations. `tokens` signs the access tokens for gateways.
    #[doc(hidden)]
    #[must_use]
    pub fn new(service: Arc<SessionRequestService>, tokens: AccessTokenService) -> Self {
        Self { service, tokens, recent_tokens: Mutex::default() }
    }

    /// Returns the public keys of access tokens, as a JSON Web Key Set.
    #[must_use]
    pub fn jwks_json(&self) -> String {
        self.tokens.public_keys().jwks
    }

    /// Authorizes and rate-limits a gateway check. The check is a write, because it extends the idle timeout.
    ///
    /// # Errors
    /// The client lacks the `app` role in the gateway's namespace, or has exceeded its rate limit.
    pub fn authorize_gateway_check<'a>(
        caller: &'a Caller,
        gateway: &'a GatewayConfig,
    ) -> Result<RequestPermit<'a>, Failure> {
        RequestPermit::for_method(caller, GATEWAY_CHECK, &gateway.namespace)
    }

    /// Unstable. Like [`Self::authorize_gateway_check`], but counts a rejection in the request metrics.
    #[doc(hidden)]
    pub fn acquire_gateway_permit<'a>(
        &self,
        caller: &'a Caller,
        gateway: &'a GatewayConfig,
    ) -> Result<RequestPermit<'a>, Failure> {
        Self::authorize_gateway_check(caller, gateway)
            .inspect_err(|failure| self.service.count_rejection(failure))
    }

    /// Checks a session for `gateway`, and extends its idle timeout. Uses the local copy if `causal_token` is
    /// malformed, or its writes do not arrive in time.
    ///
    /// # Errors
    /// The session has ended, lacks the required login, or cannot be checked at the moment.
    pub async fn check_session(
        &self,
        permit: &RequestPermit<'_>,
        gateway: &GatewayConfig,
        session_id: &str,
        causal_token: Bytes,
    ) -> Result<AdmittedSession, Failure> {
        let mint = MintRequest {
            namespace: gateway.namespace.clone(),
            session_id: session_id.to_owned(),
            audience: gateway.audience.clone(),
            lifetime_ms: gateway.token_lifetime_ms,
            ..MintRequest::default()
        };
        let read = self.read_session(permit, gateway, &mint, causal_token).await?;
        let attributes = self.tokens.attribute_claims(&read.session).await;
        let attributes = attributes.inspect_err(|failure| self.service.count_rejection(failure))?;
        let mut admitted = AdmittedSession {
            auth: read.session.auth.clone().unwrap_or_default(),
            session_key: sid_claim(read.session_key),
            claims_json: attributes.to_json(),
            access_token: None,
        };
        if gateway.audience.is_empty() || admitted.auth.principal.is_empty() {
            return Ok(admitted);
        }
        let key = read.session_key;
        let inputs = TokenInputs {
            client: permit.caller().name().unwrap_or_default().to_owned(),
            audience: gateway.audience.clone(),
            lifetime_ms: gateway.token_lifetime_ms,
            auth: admitted.auth.clone(),
            user_generation: read.session.user_generation(),
            session_period_ms: read.session.created_at_ms..read.session.token_deadline_ms(),
            claims_json: admitted.claims_json.clone(),
            signing_key_generation: self.tokens.signer.key_generation(),
        };
        let now_ms = self.service.coordinator.env.clock.wall_ms();
        admitted.access_token = self.recent_tokens.lock().get(key, &inputs, now_ms);
        if admitted.access_token.is_none() {
            let signed = self.tokens.sign_token(permit, &mint, read, attributes).await?;
            self.recent_tokens.lock().insert(
                key,
                inputs,
                signed.access_token.clone(),
                now_ms..signed.expires_at_ms,
            );
            admitted.access_token = Some(signed.access_token);
        }
        Ok(admitted)
    }

    async fn read_session(
        &self,
        permit: &RequestPermit<'_>,
        gateway: &GatewayConfig,
        request: &MintRequest,
        causal_token: Bytes,
    ) -> Result<TokenSession, Failure> {
        let read = |causal_token, timeout| {
            let operation = SessionOperation::Read(ReadOptions {
                causal_token,
                login_level_min: gateway.login_level_min,
                touch_session: true,
                ..ReadOptions::default()
            });
            self.tokens.run_session_operation(permit, request, operation, Some(timeout))
        };
        if !causal_token.is_empty() {
            match read(causal_token, CAUSAL_WAIT).await {
                Err(failure) if may_be_caused_by_causal_token(&failure) => {}
                outcome => return outcome,
            }
        }
        read(Bytes::new(), GATEWAY_CHECK_TIMEOUT).await
    }

    /// Ends the sessions that a verified logout token names. `caller` is the client that stands for its
    /// provider.
    ///
    /// # Errors
    /// The client lacks the `app` role or exceeds a limit, the token was already used, or the write failed.
    pub async fn apply_provider_logout(
        &self,
        caller: &Caller,
        namespace: &str,
        token: &LogoutToken,
    ) -> Result<(), Failure> {
        self.apply_provider_logout_issued_at(caller, namespace, token, u64::MAX).await
    }

    /// Like [`Self::apply_provider_logout`], but spares the logins after the token's `iat` claim.
    #[doc(hidden)]
    pub async fn apply_provider_logout_issued_at(
        &self,
        caller: &Caller,
        namespace: &str,
        token: &LogoutToken,
        issued_at_s: u64,
    ) -> Result<(), Failure> {
        let permit = self.service.acquire_permit_for(caller, BACKCHANNEL_LOGOUT, namespace)?;
        let apply = |deadline| {
            self.service.coordinator.principals().apply_provider_logout_issued_at(
                namespace,
                token,
                issued_at_s,
                deadline,
            )
        };
        self.service.run_with_admission_and_audit(&permit, None, apply).await
    }
}

/// A token must not lock its user out, even if it is corrupt or its writes are stranded in a lost region. Its
/// short deadline can also expire in a later step of the read.
fn may_be_caused_by_causal_token(failure: &Failure) -> bool {
    let reason = failure.reason();
    // The codes also cover the failures of a forwarded read.
    matches!(reason, Reason::MalformedToken | Reason::ReadConsistencyNotReached)
        || [Reason::NotYet.code(), Reason::TimedOut.code()].contains(&reason.code())
}
