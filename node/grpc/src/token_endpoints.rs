//! Token introspection (RFC 7662) and revocation (RFC 7009), for services that use HTTP instead of gRPC.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};
use sojourn_base::security::{Passwords, PeerIdentity};
use sojourn_model::tokens::{Claims, Tokens};
use sojourn_proto::directory::v1::EndSessionRequest;
use sojourn_proto::session::v1::RevokeRequest;
use sojourn_proto::token::v1::IntrospectRequest;
use sojourn_service::access::{Caller, LoginSource, Role};
use sojourn_service::coordinator::{Operation, ReadOptions, RevokeSession};
use sojourn_service::service::{Permit, Request, Wait, is_well_formed};

use super::access::RequiresGrant;
use super::handler::Handler;
use super::status::{Failure, Reason};
use super::token_service::TokenCalls;

/// The reason that is recorded when a session is revoked through `/revoke`.
const REVOKE_REASON: &str = "token_revoked";
/// The maximum number of namespaces that are searched for a refresh token.
const NAMESPACES_MAX: usize = 64;

/// A client's name and password.
pub struct Credentials {
    pub client: String,
    pub password: String,
}

/// Introspects and revokes tokens for HTTP clients, which authenticate with a password.
#[derive(Clone)]
pub struct TokenEndpoints {
    handler: Arc<Handler>,
    tokens: Arc<Tokens>,
    /// The clients' passwords, by client name.
    passwords: Arc<Passwords>,
}

/// An error from a token introspection or revocation request.
#[derive(Debug)]
pub enum Unanswered {
    /// Authentication failed: the credentials are missing, the client is unknown, or the password is wrong.
    Stranger,
    /// The client has no grant for the request.
    NotGranted,
    /// The request has an invalid field, such as a malformed namespace name.
    Invalid,
    /// A refresh token was not found, but it may be in a namespace that was not searched.
    NamespaceNeeded,
    /// The request cannot be completed at the moment, and can be retried.
    Failed(Failure),
}

impl From<Failure> for Unanswered {
    fn from(failure: Failure) -> Self {
        match failure.reason() {
            Reason::NotGranted => Self::NotGranted,
            Reason::InvalidField => Self::Invalid,
            _ => Self::Failed(failure),
        }
    }
}

impl TokenEndpoints {
    pub(super) fn new(handler: Arc<Handler>, tokens: Arc<Tokens>, passwords: Arc<Passwords>) -> Self {
        Self { handler, tokens, passwords }
    }

    /// Returns a token's claims as an RFC 7662 response. If the token is invalid or the client has no grant
    /// for its namespace, the response is only `{"active": false}`.
    ///
    /// # Errors
    /// Fails if the client exceeds its rate limit, or the session cannot be checked at the moment.
    pub async fn introspect(&self, caller: &Caller, token: &str) -> Result<Value, Unanswered> {
        let inactive = || json!({ "active": false });
        // An invalid token still counts against the client's rate limit.
        let Some(claims) = self.claims(token) else { return Ok(caller.throttle().map(|()| inactive())?) };
        // A token that is bound to a key has the type `DPoP` (RFC 9449, section 6.2). A token that is bound
        // to a certificate remains a bearer token (RFC 8705).
        let token_type = if claims.cnf.contains_key("jkt") { "DPoP" } else { "Bearer" };
        let request = IntrospectRequest { namespace: claims.namespace, access_token: token.to_owned() };
        let permit = match request.permit(caller).map_err(Unanswered::from) {
            Err(Unanswered::NotGranted) => return Ok(inactive()),
            permit => permit?,
        };
        let calls = TokenCalls::new(self.handler.clone(), self.tokens.clone());
        let found = calls.introspect(&permit, request, None).await?;
        let Ok(Value::Object(mut claims)) = serde_json::from_str(&found.claims) else {
            return Ok(inactive());
        };
        claims.insert("active".to_owned(), Value::Bool(found.active));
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
    ) -> Result<(), Unanswered> {
        let ended = match (self.claims(token), namespace) {
            (Some(claims), _) => self.end_session_of(caller, claims).await,
            (None, Some(namespace)) => self.end_session(&permit(caller, namespace)?, token).await,
            (None, None) if is_well_formed(token) => return self.find_and_end_session(caller, token).await,
            (None, None) => caller.throttle(),
        };
        match ended {
            Err(failure) if matches!(failure.reason(), Reason::SessionNotFound | Reason::SessionRotated) => {
                Ok(())
            }
            ended => Ok(ended?),
        }
    }

    /// Searches for a session in the namespaces that the client may write to, and revokes it. The search is
    /// needed because a session ID does not identify its namespace.
    async fn find_and_end_session(&self, caller: &Caller, id: &str) -> Result<(), Unanswered> {
        let (mut namespaces, is_complete) = caller.namespaces(Role::App);
        if !is_complete {
            let in_use = self.handler.coordinator.engine.namespaces();
            namespaces.extend(in_use.into_iter().filter(|namespace| caller.has_role(Role::App, namespace)));
        }
        // This is the result if the session is not found. It is a success only if the search covers every
        // namespace, because otherwise the session could still be live.
        let mut outcome = match namespaces.len() {
            0 if is_complete => Err(Unanswered::NotGranted),
            ..=NAMESPACES_MAX if is_complete => Ok(()),
            _ => Err(Unanswered::NamespaceNeeded),
        };
        for namespace in namespaces.iter().take(NAMESPACES_MAX) {
            let permit = permit(caller, namespace)?;
            let read = Request::new(id.to_owned(), Operation::Read(ReadOptions::default()));
            let Err(failure) = self.handler.service.resume(&permit, read, Wait::Dispatch, None).await else {
                return Ok(self.end_session(&permit, id).await?);
            };
            match failure.reason() {
                Reason::SessionNotFound => {}
                Reason::SessionRevoked | Reason::SessionRotated => return Ok(()),
                _ => outcome = Err(Unanswered::Failed(failure)),
            }
        }
        outcome
    }

    async fn end_session_of(&self, caller: &Caller, claims: Claims) -> Result<(), Failure> {
        let key = u128::from_str_radix(&claims.sid, 16).unwrap_or_default().to_be_bytes();
        let request = EndSessionRequest {
            namespace: claims.namespace,
            principal: claims.sub,
            session_ref: Bytes::copy_from_slice(&key),
            reason: REVOKE_REASON.to_owned(),
            ..Default::default()
        };
        let permit = request.permit(caller)?;
        let end = |deadline| self.handler.end_session(request, deadline);
        self.handler.service.execute(&permit, None, end).await.map(drop)
    }

    async fn end_session(&self, permit: &Permit<'_>, id: &str) -> Result<(), Failure> {
        if !is_well_formed(id) {
            return Ok(());
        }
        let revoke = RevokeSession { reason: REVOKE_REASON.to_owned(), ..RevokeSession::default() };
        let request = Request::new(id.to_owned(), Operation::Revoke(revoke));
        self.handler.service.resume(permit, request, Wait::Dispatch, None).await.map(drop)
    }

    /// Checks that the client may read the node's metrics.
    pub fn admit_to_metrics(&self, caller: &Caller) -> Result<(), Unanswered> {
        let client = caller.name().unwrap_or_default();
        // `/metrics` is not a gRPC method, so it requires the `operate` role like any unknown path.
        Ok(self.handler.access.may_call(&PeerIdentity::Client { name: client.to_owned() }, "/metrics")?)
    }

    fn claims(&self, token: &str) -> Option<Claims> {
        self.tokens.check(token, self.handler.coordinator.env.clock.wall_ms())
    }

    /// Authenticates a client. `candidates` are the possible interpretations of the credentials that it sent.
    pub async fn log_in(&self, from: SocketAddr, readings: &[Credentials]) -> Result<Caller, Unanswered> {
        // HTTP clients often send their first request without credentials, so do not count that as a failed
        // login.
        if readings.is_empty() {
            return Err(Unanswered::Stranger);
        }
        let known =
            readings.iter().map(|reading| reading.client.as_str()).find(|client| self.passwords.has(client));
        let source = LoginSource::new("HTTP login", &from.to_string(), known.unwrap_or_default());
        let is_correct =
            |given: &&Credentials| self.passwords.check(&given.client, given.password.as_bytes()).is_some();
        let access = &self.handler.access;
        let login = access.log_in(source, || readings.iter().find(is_correct)).await;
        login.map(|login| access.client(&login.client)).ok_or(Unanswered::Stranger)
    }
}

fn permit(caller: &Caller, namespace: &str) -> Result<Permit<'static>, Failure> {
    RevokeRequest { namespace: namespace.to_owned(), ..Default::default() }.permit(caller)
}
