//! Issues, refreshes and introspects access tokens.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sojourn_base::env::Rng;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::{Key, SessionIdSecretHash};
use sojourn_model::tokens::{
    ATTRIBUTE_CLAIMS_BYTES_MAX, AttributeClaims, AttributeClaimsError, Claims, TokenIssuer,
};
use sojourn_proto::token::v1 as pb;
use sojourn_replication::Consistency;

use super::signer::Signer;
use crate::access::Role;
use crate::coordinator::{
    LiveSession, OperationOutcome, PrincipalName, ReadOptions, ReadResult, RotateSessionRequest,
    SessionChanges, SessionOperation, TokenSubject, WriteOptions, WriteResult,
};
use crate::service::{
    RequestPermit, RequestWaitReason, SessionRequest, SessionRequestService, SessionResponse, protobuf,
};

const TOKEN_LIFETIME_MS_DEFAULT: u64 = 300_000;
const TOKEN_LIFETIME_MS_MAX: u64 = 3_600_000;
const TOKEN_AUDIENCE_BYTES_MAX: usize = 256;
const REFRESH_PEEK_TIMEOUT: Duration = Duration::from_millis(200);
/// The length of a key or certificate thumbprint, which is a SHA-256 hash in unpadded base64url.
const THUMBPRINT_BASE64_LEN: usize = 43;

/// Unstable. Issues and introspects access tokens for the sessions of a permit's namespace.
#[doc(hidden)]
#[derive(Clone)]
pub struct AccessTokenService {
    service: Arc<SessionRequestService>,
    pub(super) signer: Arc<Signer>,
}

/// The session that a token is issued for, as a read or a rotation returned it.
pub(super) struct TokenSession {
    pub(super) session: LiveSession,
    pub(super) session_key: Key,
    new_session_id: String,
    causal_token: Bytes,
}

impl AccessTokenService {
    /// Creates the service, which signs and verifies tokens with `token_issuer`.
    #[must_use]
    pub fn new(service: Arc<SessionRequestService>, token_issuer: Arc<TokenIssuer>) -> Self {
        Self { service, signer: Arc::new(Signer::new(token_issuer)) }
    }

    /// Switches to the keys of `token_issuer`, after a step of a rotation.
    pub fn replace_issuer(&self, token_issuer: TokenIssuer, signs_with_another_key: bool) {
        self.signer.replace(token_issuer, signs_with_another_key);
    }

    /// Returns for how many more milliseconds a token is valid that this process signed with an earlier key.
    #[must_use]
    pub fn previous_key_needed_ms(&self) -> u64 {
        self.signer.previous_key_expiry_ms().saturating_sub(self.service.coordinator.env.clock.wall_ms())
    }

    /// Returns the public keys that verify access tokens. They are not secret, so this needs no permit.
    #[must_use]
    pub fn public_keys(&self) -> pb::GetKeysResponse {
        let answered_at_ms = self.service.coordinator.env.clock.wall_ms();
        pb::GetKeysResponse {
            jwks: self.signer.issuer().jwks_json(answered_at_ms),
            answered_at_ms,
            issuer: self.signer.issuer().issuer.clone(),
        }
    }

    /// Returns a token's claims if this cluster signed it and it has not expired. Its session may have ended.
    pub(super) fn verify(&self, token: &str) -> Option<Claims> {
        self.signer.issuer().verify(token, self.service.coordinator.env.clock.wall_ms())
    }

    /// Issues an access token for a session.
    ///
    /// # Errors
    /// The client lacks the `app` role, the request is invalid, or the session has ended or has no login.
    pub async fn issue_access_token(
        &self,
        permit: &RequestPermit<'_>,
        request: pb::MintRequest,
        timeout: Option<Duration>,
    ) -> Result<pb::MintResponse, Failure> {
        permit.require_role(Role::App)?;
        validate_mint_request(&request)?;
        let session = self.run_session_operation(permit, &request, read_login(&request), timeout).await?;
        self.sign_with_claims(permit, &request, session).await
    }

    /// Rotates a session's ID, which is its refresh token, and issues an access token.
    ///
    /// # Errors
    /// As for [`Self::issue_access_token`], or the rotation failed.
    pub async fn refresh_access_token(
        &self,
        permit: &RequestPermit<'_>,
        request: pb::RefreshRequest,
        timeout: Option<Duration>,
    ) -> Result<pb::MintResponse, Failure> {
        permit.require_role(Role::App)?;
        let pb::RefreshRequest { idempotency_key, .. } = request;
        let mint = pb::MintRequest {
            namespace: request.namespace,
            session_id: request.session_id,
            audience: request.audience,
            lifetime_ms: request.lifetime_ms,
            key_thumbprint: request.key_thumbprint,
            certificate_thumbprint: request.certificate_thumbprint,
            causal_token: request.causal_token,
        };
        validate_mint_request(&mint)?;
        let earlier_token = self.sign_before_rotation(permit, &mint, timeout).await?;
        let causal_token = mint.causal_token.clone();
        // The session ID is the refresh token. Rotate it without a grace period, and revoke the session if
        // the old ID is reused.
        let rotate = RotateSessionRequest {
            new_id: SessionIdSecretHash::FOR_UNROTATED_ID,
            grace_ms: Some(0),
            changes: SessionChanges::default(),
            touch: true,
            return_session: true,
            revoke_if_old_id_presented: true,
            options: WriteOptions { idempotency_key, causal_token, ..WriteOptions::default() },
        };
        let session =
            self.run_session_operation(permit, &mint, SessionOperation::Rotate(rotate), timeout).await?;
        let (session_id, causal_token) = (session.new_session_id.clone(), session.causal_token.clone());
        match (self.sign_with_claims(permit, &mint, session).await, earlier_token) {
            // A concurrent write has removed the login or spoiled a claim. The client needs the new ID, so the refresh
            // counts as preceding that write.
            (Err(_), Some(token)) => Ok(pb::MintResponse { session_id, causal_token, ..token }),
            (result, _) => result,
        }
    }

    /// Fails if no token can be issued for the session, so that a failed refresh leaves the ID unchanged. Returns `None`
    /// for an old ID, which is either a retry or a reuse that ends the session. The rotation handles both.
    async fn sign_before_rotation(
        &self,
        permit: &RequestPermit<'_>,
        request: &pb::MintRequest,
        timeout: Option<Duration>,
    ) -> Result<Option<pb::MintResponse>, Failure> {
        // Check the ID first, because a read would record a legitimate retry as a replay.
        let coordinator = &self.service.coordinator;
        let is_replaced = |deadline| async move {
            let targets = self.service.list_possible_storage_keys_for_id(permit, &request.session_id).await?;
            coordinator.is_id_replaced(*targets.first().ok_or_else(Failure::not_found)?, deadline).await
        };
        if coordinator.run_with_in_flight_slot(Some(REFRESH_PEEK_TIMEOUT), is_replaced).await.unwrap_or(false)
        {
            return Ok(None);
        }
        // A refresh is a write, so the policy's read consistency does not apply.
        let read = SessionOperation::Read(ReadOptions {
            consistency: Some(Consistency::LocalOne),
            causal_token: request.causal_token.clone(),
            ..ReadOptions::default()
        });
        match self.run_session_operation(permit, request, read, timeout).await {
            Ok(session) => self.sign_with_claims(permit, request, session).await.map(Some),
            Err(failure) if matches!(failure.reason(), Reason::SessionRotated | Reason::SessionNotFound) => {
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }

    async fn sign_with_claims(
        &self,
        permit: &RequestPermit<'_>,
        request: &pb::MintRequest,
        session: TokenSession,
    ) -> Result<pb::MintResponse, Failure> {
        let attributes = self.attribute_claims(&session.session).await?;
        self.sign_token(permit, request, session, attributes).await
    }

    /// Reads the session or rotates its ID, as `operation` specifies.
    pub(super) async fn run_session_operation(
        &self,
        permit: &RequestPermit<'_>,
        request: &pb::MintRequest,
        operation: SessionOperation,
        timeout: Option<Duration>,
    ) -> Result<TokenSession, Failure> {
        let session_request = SessionRequest::new(request.session_id.clone(), operation);
        let response = self
            .service
            .resume_request(permit, session_request, RequestWaitReason::NeedsAsyncHandling, timeout)
            .await?;
        let SessionResponse { outcome, session_key, new_session_id, .. } = response;
        let (OperationOutcome::Read(ReadResult { session, causal_token, .. })
        | OperationOutcome::Rotated(WriteResult { session: Some(session), causal_token, .. })) = outcome
        else {
            return Err(Failure::new(Reason::Internal, "unexpected response type"));
        };
        Ok(TokenSession { session, session_key, new_session_id, causal_token })
    }

    /// Returns the session's attributes that its namespace's policy lists as claims.
    pub(super) async fn attribute_claims(&self, session: &LiveSession) -> Result<AttributeClaims, Failure> {
        let policy = self.service.coordinator.policies().policy(&session.namespace).await?;
        let attributes = session.attributes.iter().map(|(name, value)| (name.as_str(), value));
        AttributeClaims::select(policy.token_claim_names(), attributes).map_err(|error| {
            let failure =
                |reason| Failure::new(reason, error.to_string()).with_metadata("field", "token_claims");
            match error {
                AttributeClaimsError::TooLarge(bytes) => failure(Reason::LimitExceeded)
                    .with_metadata("limit", ATTRIBUTE_CLAIMS_BYTES_MAX)
                    .with_metadata("actual", bytes),
                AttributeClaimsError::Unportable(_) => failure(Reason::InvalidField),
            }
        })
    }

    /// Signs an access token for the session's logged-in user.
    pub(super) async fn sign_token(
        &self,
        permit: &RequestPermit<'_>,
        request: &pb::MintRequest,
        TokenSession { session, session_key, new_session_id, causal_token }: TokenSession,
        attributes: AttributeClaims,
    ) -> Result<pb::MintResponse, Failure> {
        let deadline_ms = session.token_deadline_ms();
        let user_generation = session.user_generation();
        let auth = session
            .auth
            .map(protobuf::encode_auth_state)
            .filter(|auth| !auth.principal.is_empty())
            .ok_or_else(|| {
                Failure::new(Reason::LoginNeeded, "the session is not logged in")
                    .with_metadata("missing", "login")
            })?;
        let now_ms = self.service.coordinator.env.clock.wall_ms();
        // Released verifiers require the `auth_time` claim. If the login has no time, use its time in the
        // principal's session list. Failing that, use the session's creation time, which is the earliest
        // possible.
        let auth_time_ms = match auth.auth_time_ms {
            0 => {
                let listed_login = self.service.coordinator.principals().load_login_time_ms(
                    permit.namespace(),
                    &auth.principal,
                    session_key,
                    now_ms,
                );
                listed_login.await?.unwrap_or(session.created_at_ms)
            }
            explicit_ms => explicit_ms,
        };
        let lifetime_ms =
            if request.lifetime_ms == 0 { TOKEN_LIFETIME_MS_DEFAULT } else { request.lifetime_ms };
        let exp = now_ms.saturating_add(lifetime_ms).min(deadline_ms) / 1_000;
        let jti: u128 = self.service.coordinator.env.rng.with(|rng| rng.random());
        let issuer = self.signer.issuer_for_new_token(exp.saturating_mul(1_000));
        let claims = Claims {
            iss: issuer.issuer.clone(),
            sub: auth.principal,
            aud: request.audience.clone(),
            exp,
            iat: now_ms / 1_000,
            jti: Claims::format_token_id(jti, user_generation),
            client_id: permit.caller().name().unwrap_or_default().to_owned(),
            sid: sid_claim(session_key),
            namespace: permit.namespace().to_owned(),
            acr: auth.level.to_string(),
            amr: auth.methods,
            auth_time: auth_time_ms / 1_000,
            roles: auth.roles,
            cnf: requested_thumbprint_bindings(request)
                .map(|(_, claim, it)| (claim.to_owned(), it.clone()))
                .collect(),
        };
        let signing_error = |_| Failure::new(Reason::Internal, "cannot sign the token");
        let access_token = issuer.sign_with_attributes(&claims, &attributes).map_err(signing_error)?;
        Ok(pb::MintResponse {
            access_token,
            expires_at_ms: exp * 1_000,
            session_id: new_session_id,
            causal_token,
        })
    }

    /// Reports whether an access token and its session are still valid.
    ///
    /// # Errors
    /// The client lacks the `read` role, or the session cannot be checked at the moment.
    pub async fn introspect(
        &self,
        permit: &RequestPermit<'_>,
        request: pb::IntrospectRequest,
        timeout: Option<Duration>,
    ) -> Result<pb::IntrospectResponse, Failure> {
        permit.require_role(Role::Read)?;
        let coordinator = &self.service.coordinator;
        let verified = self.verify(&request.access_token);
        let Some(claims) = verified.filter(|claims| claims.namespace == permit.namespace()) else {
            return Ok(pb::IntrospectResponse::default());
        };

        let live = self
            .service
            .run_with_admission_and_audit(permit, timeout, |deadline| {
                coordinator.is_token_active(token_subject(&claims), deadline)
            })
            .await?;
        let claims = TokenIssuer::claims_json(&request.access_token).unwrap_or_default();
        Ok(if live { pb::IntrospectResponse { active: true, claims } } else { Default::default() })
    }
}

/// Formats a session key as the `sid` claim.
pub(super) fn sid_claim(session_key: Key) -> String {
    format!("{:032x}", u128::from_be_bytes(session_key.0))
}

pub(super) fn token_subject(claims: &Claims) -> TokenSubject<'_> {
    TokenSubject {
        name: PrincipalName { namespace: &claims.namespace, principal: &claims.sub },
        session_key: Key(u128::from_str_radix(&claims.sid, 16).unwrap_or_default().to_be_bytes()),
        user_generation: claims.user_generation(),
    }
}

/// Builds a read that requires a login, because a token's subject is the session's principal.
fn read_login(request: &pb::MintRequest) -> SessionOperation {
    let causal_token = request.causal_token.clone();
    SessionOperation::Read(ReadOptions { causal_token, login_level_min: 1, ..ReadOptions::default() })
}

/// Returns the thumbprints of the client key and certificate to which the request wants its access token
/// bound, if any. Each item is (request field name, key in the token's `cnf` claim, thumbprint).
fn requested_thumbprint_bindings(
    request: &pb::MintRequest,
) -> impl Iterator<Item = (&'static str, &'static str, &String)> {
    let all = [
        ("key_thumbprint", "jkt", &request.key_thumbprint),
        ("certificate_thumbprint", "x5t#S256", &request.certificate_thumbprint),
    ];
    all.into_iter().filter(|(.., thumbprint)| !thumbprint.is_empty())
}

fn validate_mint_request(request: &pb::MintRequest) -> Result<(), Failure> {
    if !(1..=TOKEN_AUDIENCE_BYTES_MAX).contains(&request.audience.len()) {
        return Err(Failure::invalid_field("audience", "1 to 256 bytes long"));
    }
    if request.lifetime_ms > TOKEN_LIFETIME_MS_MAX || (1..1_000).contains(&request.lifetime_ms) {
        return Err(Failure::invalid_field("lifetime_ms", "0, or 1000 to 3600000"));
    }
    let is_thumbprint = |text: &str| {
        text.len() == THUMBPRINT_BASE64_LEN
            && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    if let Some((field, ..)) = requested_thumbprint_bindings(request).find(|(.., it)| !is_thumbprint(it)) {
        return Err(Failure::invalid_field(field, "empty, or 43 base64url characters"));
    }
    Ok(())
}
