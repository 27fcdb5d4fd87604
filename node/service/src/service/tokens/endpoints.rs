//! Token introspection (RFC 7662) and revocation (RFC 7009), for services that use HTTP instead of gRPC.

use std::net::SocketAddr;
use std::sync::Arc;

use serde_json::{Value, json};
use sojourn_base::security::{PasswordStore, PeerIdentity};
use sojourn_base::status::{Failure, Reason};
use sojourn_model::tokens::Claims;
use sojourn_proto::token::v1::IntrospectRequest;

use super::access_tokens::{AccessTokenService, token_subject};
use crate::access::{AccessControl, Caller, LoginThrottleKey, Method, Role};
use crate::coordinator::{ReadOptions, RevokeSessionRequest, SessionOperation};
use crate::service::{
    RequestPermit, RequestWaitReason, SessionRequest, SessionRequestService, is_well_formed_session_id,
};

// Each request is authorized and audited as the gRPC method that has the same effect.
const INTROSPECT: Method = Method::grpc("/sojourn.token.v1.TokenService/Introspect");
const REVOKE_BY_ID: Method = Method::grpc("/sojourn.session.v1.SessionService/Revoke");
const REVOKE_BY_CLAIMS: Method = Method::grpc("/sojourn.directory.v1.DirectoryService/EndSession");

/// The reason that is recorded when a session is revoked through `/revoke`.
const TOKEN_REVOCATION_REASON: &str = "token_revoked";
/// The maximum number of namespaces to search for the session to revoke, when a revocation request gives a
/// refresh token but no namespace.
const NAMESPACES_SEARCHED_FOR_TOKEN_MAX: usize = 64;

/// The name and password with which an HTTP client authenticates.
pub struct ClientCredentials {
    /// The name that the HTTP client presented, which selects the password to check against.
    pub client_name: String,
    /// The password that the client presented.
    pub password: String,
}

/// Introspects and revokes tokens for HTTP clients, which authenticate with a password.
#[derive(Clone)]
pub struct TokenEndpoints {
    service: Arc<SessionRequestService>,
    tokens: AccessTokenService,
    access_control: Arc<AccessControl>,
    /// The clients' passwords, by client name.
    client_passwords: Arc<PasswordStore>,
}

/// An error from a token introspection or revocation request.
#[derive(Debug)]
pub enum TokenEndpointError {
    /// Authentication failed: the credentials are missing, the client is unknown, or the password is wrong.
    Stranger,
    /// The client is not authorized to make this request.
    NotGranted,
    /// The request has an invalid field, such as a malformed namespace name.
    Invalid,
    /// The client must repeat its revocation request and specify a namespace. The token's session was not
    /// found, but this node could not search every namespace.
    NamespaceRequired,
    /// The request cannot be completed at the moment, and can be retried.
    Failed(Failure),
}

impl From<Failure> for TokenEndpointError {
    fn from(failure: Failure) -> Self {
        match failure.reason() {
            Reason::NotGranted => Self::NotGranted,
            Reason::InvalidField => Self::Invalid,
            _ => Self::Failed(failure),
        }
    }
}

impl TokenEndpoints {
    /// Unstable. Returns the public keys that verify access tokens, as a JSON Web Key Set.
    #[doc(hidden)]
    #[must_use]
    pub fn jwks(&self) -> String {
        self.tokens.public_keys().jwks
    }

    /// Unstable. Creates the endpoints for the clients in `client_passwords`.
    #[doc(hidden)]
    #[must_use]
    pub fn new(
        service: Arc<SessionRequestService>,
        tokens: AccessTokenService,
        access_control: Arc<AccessControl>,
        client_passwords: Arc<PasswordStore>,
    ) -> Self {
        Self { service, tokens, access_control, client_passwords }
    }

    /// Returns a token's claims as an RFC 7662 response. If the token is invalid or the client has no grant
    /// for its namespace, the response is only `{"active": false}`.
    ///
    /// # Errors
    /// Fails if the client exceeds its rate limit, or the session cannot be checked at the moment.
    pub async fn introspect(&self, caller: &Caller, token: &str) -> Result<Value, TokenEndpointError> {
        let inactive = || json!({ "active": false });
        // An invalid token still counts against the client's rate limit.
        let Some(claims) = self.tokens.verify(token) else {
            return Ok(self.check_rate_limit(caller).map(|()| inactive())?);
        };
        // A token that is bound to a key has the type `DPoP` (RFC 9449, section 6.2). A token that is bound
        // to a certificate remains a bearer token (RFC 8705).
        let token_type = if claims.cnf.contains_key("jkt") { "DPoP" } else { "Bearer" };
        let request =
            IntrospectRequest { namespace: claims.namespace.clone(), access_token: token.to_owned() };
        let permit = match self
            .service
            .acquire_permit_for(caller, INTROSPECT, &claims.namespace)
            .map_err(TokenEndpointError::from)
        {
            Err(TokenEndpointError::NotGranted) => return Ok(inactive()),
            permit => permit?,
        };
        let response = self.tokens.introspect(&permit, request, None).await?;
        let Ok(Value::Object(mut claims)) = serde_json::from_str(&response.claims) else {
            return Ok(inactive());
        };
        claims.insert("active".to_owned(), Value::Bool(response.active));
        claims.insert("token_type".to_owned(), token_type.into());
        Ok(Value::Object(claims))
    }

    /// Revokes the session that `token` belongs to, and with it all of that session's tokens. `token` is
    /// either an access token or a session ID, which serves as the refresh token. An invalid token is not an
    /// error (RFC 7009, section 2.2).
    ///
    /// # Errors
    /// Fails if the client lacks a grant, if the session's namespace cannot be determined, or if the
    /// revocation cannot be completed at the moment.
    pub async fn revoke(
        &self,
        caller: &Caller,
        token: &str,
        namespace: Option<&str>,
    ) -> Result<(), TokenEndpointError> {
        let result = match (self.tokens.verify(token), namespace) {
            (Some(claims), _) => self.revoke_session_by_claims(caller, claims).await,
            (None, Some(namespace)) => {
                self.revoke_session_by_id(
                    &self.service.acquire_permit_for(caller, REVOKE_BY_ID, namespace)?,
                    token,
                )
                .await
            }
            (None, None) if is_well_formed_session_id(token) => {
                return self.find_and_revoke_session(caller, token).await;
            }
            (None, None) => self.check_rate_limit(caller),
        };
        match result {
            Err(failure) if matches!(failure.reason(), Reason::SessionNotFound | Reason::SessionRotated) => {
                Ok(())
            }
            result => Ok(result?),
        }
    }

    /// Revokes the session with the ID `id` when its namespace is not known. Searches for the session in the
    /// namespaces that the client may write to.
    async fn find_and_revoke_session(&self, caller: &Caller, id: &str) -> Result<(), TokenEndpointError> {
        let (mut namespaces, is_complete) = caller.granted_namespaces(Role::App);
        if !is_complete {
            let in_use = self.service.coordinator.engine.namespaces();
            namespaces.extend(in_use.into_iter().filter(|namespace| caller.has_role(Role::App, namespace)));
        }
        // This is the result if the session is not found. It is a success only if the search covers every
        // namespace, because otherwise the session could still be live.
        let mut outcome = match namespaces.len() {
            0 if is_complete => Err(TokenEndpointError::NotGranted),
            ..=NAMESPACES_SEARCHED_FOR_TOKEN_MAX if is_complete => Ok(()),
            _ => Err(TokenEndpointError::NamespaceRequired),
        };
        for namespace in namespaces.iter().take(NAMESPACES_SEARCHED_FOR_TOKEN_MAX) {
            let permit = self.service.acquire_permit_for(caller, REVOKE_BY_ID, namespace)?;
            let read = SessionRequest::new(id.to_owned(), SessionOperation::Read(ReadOptions::default()));
            let Err(failure) =
                self.service.resume_request(&permit, read, RequestWaitReason::NeedsAsyncHandling, None).await
            else {
                return Ok(self.revoke_session_by_id(&permit, id).await?);
            };
            match failure.reason() {
                Reason::SessionNotFound => {}
                Reason::SessionRevoked | Reason::SessionRotated => return Ok(()),
                _ => outcome = Err(TokenEndpointError::Failed(failure)),
            }
        }
        outcome
    }

    async fn revoke_session_by_claims(&self, caller: &Caller, claims: Claims) -> Result<(), Failure> {
        let permit = self.service.acquire_permit_for(caller, REVOKE_BY_CLAIMS, &claims.namespace)?;
        let revoke = |deadline| {
            self.service.coordinator.principals().revoke_token_session(
                token_subject(&claims),
                TOKEN_REVOCATION_REASON,
                deadline,
            )
        };
        self.service.run_with_admission_and_audit(&permit, None, revoke).await
    }

    async fn revoke_session_by_id(&self, permit: &RequestPermit<'_>, id: &str) -> Result<(), Failure> {
        if !is_well_formed_session_id(id) {
            return Ok(());
        }
        let revoke = RevokeSessionRequest {
            reason: TOKEN_REVOCATION_REASON.to_owned(),
            ..RevokeSessionRequest::default()
        };
        let request = SessionRequest::new(id.to_owned(), SessionOperation::Revoke(revoke));
        self.service
            .resume_request(permit, request, RequestWaitReason::NeedsAsyncHandling, None)
            .await
            .map(drop)
    }

    fn check_rate_limit(&self, caller: &Caller) -> Result<(), Failure> {
        caller.check_rate_limit().inspect_err(|failure| self.service.count_rejection(failure))
    }

    /// Checks that the client may read the node's metrics.
    pub fn check_caller_may_read_metrics(&self, caller: &Caller) -> Result<(), TokenEndpointError> {
        let client = caller.name().unwrap_or_default();
        // `/metrics` is not a gRPC method, so it requires the `operate` role like any unknown path.
        Ok(self
            .access_control
            .check_method_access(&PeerIdentity::Client { name: client.to_owned() }, "/metrics")?)
    }

    /// Authenticates the HTTP client at the address `from` by name and password. `candidates` lists each
    /// possible decoding of the credentials that the client sent. Authentication succeeds if any of them is
    /// correct.
    pub async fn authenticate(
        &self,
        from: SocketAddr,
        candidates: &[ClientCredentials],
    ) -> Result<Caller, TokenEndpointError> {
        // HTTP clients often send their first request without credentials, so do not count that as a failed
        // login.
        if candidates.is_empty() {
            return Err(TokenEndpointError::Stranger);
        }
        let known_client = candidates
            .iter()
            .map(|candidate| candidate.client_name.as_str())
            .find(|client| self.client_passwords.has_user(client));
        let source = LoginThrottleKey::new("HTTP login", &from.to_string(), known_client.unwrap_or_default());
        let is_correct = |credentials: &&ClientCredentials| {
            self.client_passwords.verify(&credentials.client_name, credentials.password.as_bytes()).is_some()
        };
        let access = &self.access_control;
        let login = access.run_password_check(source, || candidates.iter().find(is_correct)).await;
        login.map(|login| access.caller_for_client(&login.client_name)).ok_or(TokenEndpointError::Stranger)
    }
}
