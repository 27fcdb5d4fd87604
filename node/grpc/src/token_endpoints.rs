//! Tokens over HTTP, for services that speak no gRPC: introspection as RFC 7662 has it, revocation as RFC 7009.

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

/// What the feed and the audit log tell of a session that ended so.
const REVOKE_REASON: &str = "token_revoked";
/// The namespaces that are searched for a refresh token.
const NAMESPACES_MAX: usize = 64;

/// A client's name and password.
pub struct Credentials {
    pub client: String,
    pub password: String,
}

/// Answers those who have a password.
#[derive(Clone)]
pub struct TokenEndpoints {
    handler: Arc<Handler>,
    tokens: Arc<Tokens>,
    /// By the names of the clients.
    passwords: Arc<Passwords>,
}

/// Why there is no answer.
#[derive(Debug)]
pub enum Unanswered {
    /// No such client, or another password.
    Stranger,
    /// The client has no grant for it.
    NotGranted,
    /// No namespace has such a name.
    Invalid,
    /// A refresh token was not found, but may be in a namespace that was not searched.
    NamespaceNeeded,
    /// It cannot be told, or done, now.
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

    /// What a token says, as JSON. Of one that is not good, or is none of this client's business, it says just that.
    ///
    /// # Errors
    /// See [`Unanswered`].
    pub async fn introspect(&self, caller: &Caller, token: &str) -> Result<Value, Unanswered> {
        let inactive = || json!({ "active": false });
        let Some(claims) = self.claims(token) else { return Ok(caller.throttle().map(|()| inactive())?) };
        // RFC 9449, section 6.2. A token that is bound to a certificate stays a bearer token (RFC 8705).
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

    /// Ends the session that a token is of, and with it all tokens of that session. The token is an access token, or a
    /// session ID, which is the refresh token. An invalid token is no error (RFC 7009, section 2.2).
    ///
    /// # Errors
    /// See [`Unanswered`].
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

    /// A session ID does not name its namespace, so it is looked up in those that the client may write.
    async fn find_and_end_session(&self, caller: &Caller, id: &str) -> Result<(), Unanswered> {
        let (mut namespaces, is_complete) = caller.namespaces(Role::App);
        if !is_complete {
            let in_use = self.handler.coordinator.engine.namespaces();
            namespaces.extend(in_use.into_iter().filter(|namespace| caller.has_role(Role::App, namespace)));
        }
        // Success is reported only if the session is certain not to live on.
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

    /// Lets a client read the node's metrics.
    pub fn admit_to_metrics(&self, caller: &Caller) -> Result<(), Unanswered> {
        let client = caller.name().unwrap_or_default();
        // A path that is no method needs the role `operate`.
        Ok(self.handler.access.may_call(&PeerIdentity::Client { name: client.to_owned() }, "/metrics")?)
    }

    fn claims(&self, token: &str) -> Option<Claims> {
        self.tokens.check(token, self.handler.coordinator.env.clock.wall_ms())
    }

    /// Authenticates a client. `readings` are the possible meanings of what it has sent.
    pub async fn log_in(&self, from: SocketAddr, readings: &[Credentials]) -> Result<Caller, Unanswered> {
        // HTTP clients first try without a password, which is no wrong guess.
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
