//! Tokens over HTTP, for services that speak no gRPC: introspection as RFC 7662 has it, revocation as RFC 7009.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Value, json};
use sojourn_proto::directory::v1::EndSessionRequest;
use sojourn_proto::session::v1::RevokeRequest;
use sojourn_proto::token::v1::IntrospectRequest;

use super::access::RequiresGrant;
use super::handler::Handler;
use super::status::{Failure, Reason};
use super::token_service::TokenCalls;
use crate::access::Caller;
use crate::coordinator::{Operation, RevokeSession};
use crate::security::PeerIdentity;
use crate::service::{Request, Wait, is_well_formed};
use crate::tokens::{Claims, Tokens};

/// What the feed and the audit log tell of a session that ended so.
const REVOKE_REASON: &str = "token_revoked";

/// Answers those who have a password.
#[derive(Clone)]
pub struct TokenEndpoints {
    handler: Arc<Handler>,
    tokens: Arc<Tokens>,
    /// By the names of the clients.
    passwords: Arc<BTreeMap<String, String>>,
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
    pub(super) fn new(
        handler: Arc<Handler>,
        tokens: Arc<Tokens>,
        passwords: BTreeMap<String, String>,
    ) -> Self {
        Self { handler, tokens, passwords: passwords.into() }
    }

    /// What a token says, as JSON. Of one that is not good, or is none of this client's business, it says just that.
    ///
    /// # Errors
    /// See [`Unanswered`].
    pub async fn introspect(&self, client: &str, password: &str, token: &str) -> Result<Value, Unanswered> {
        let caller = self.caller(client, password)?;
        let inactive = || json!({ "active": false });
        let Some(claims) = self.claims(token) else { return Ok(inactive()) };
        let request = IntrospectRequest { namespace: claims.namespace, access_token: token.to_owned() };
        let permit = match request.permit(&caller).map_err(Unanswered::from) {
            Err(Unanswered::NotGranted) => return Ok(inactive()),
            permit => permit?,
        };
        let calls = TokenCalls::new(self.handler.clone(), self.tokens.clone());
        let found = calls.introspect(&permit, request, None).await?;
        let Ok(Value::Object(mut claims)) = serde_json::from_str(&found.claims) else {
            return Ok(inactive());
        };
        claims.insert("active".to_owned(), Value::Bool(found.active));
        claims.insert("token_type".to_owned(), "Bearer".into());
        Ok(Value::Object(claims))
    }

    /// Ends the session that a token is of, and with it all tokens of that session. The token is an access token or,
    /// if the namespace is told, a session's id, which is the refresh token. One that is not good needs no end.
    ///
    /// # Errors
    /// See [`Unanswered`].
    pub async fn revoke(
        &self,
        client: &str,
        password: &str,
        token: &str,
        namespace: Option<&str>,
    ) -> Result<(), Unanswered> {
        let caller = self.caller(client, password)?;
        let ended = match (self.claims(token), namespace) {
            (Some(claims), _) => self.end_session_of(&caller, claims).await,
            (None, Some(namespace)) => self.end_session(&caller, namespace, token).await,
            (None, None) => return Ok(()),
        };
        match ended {
            Err(failure) if failure.reason() == Reason::SessionNotFound => Ok(()),
            ended => Ok(ended?),
        }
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

    async fn end_session(&self, caller: &Caller, namespace: &str, id: &str) -> Result<(), Failure> {
        let permit =
            RevokeRequest { namespace: namespace.to_owned(), ..Default::default() }.permit(caller)?;
        if !is_well_formed(id) {
            return Ok(());
        }
        let revoke = RevokeSession { reason: REVOKE_REASON.to_owned(), ..RevokeSession::default() };
        let request = Request::new(id.to_owned(), Operation::Revoke(revoke));
        self.handler.service.resume(&permit, request, Wait::Dispatch, None).await.map(drop)
    }

    /// Lets a client read the node's metrics.
    pub(crate) fn admit_to_metrics(&self, client: &str, password: &str) -> Result<(), Unanswered> {
        self.caller(client, password)?;
        // A path that is no method needs the role `operate`.
        Ok(self.handler.access.may_call(&PeerIdentity::Client { name: client.to_owned() }, "/metrics")?)
    }

    fn claims(&self, token: &str) -> Option<Claims> {
        self.tokens.check(token, self.handler.coordinator.env.clock.wall_ms())
    }

    fn caller(&self, client: &str, password: &str) -> Result<Caller, Unanswered> {
        let expected = self.passwords.get(client).ok_or(Unanswered::Stranger)?;
        // Hashes are compared, so that the time it takes tells nothing.
        if blake3::hash(expected.as_bytes()) != blake3::hash(password.as_bytes()) {
            return Err(Unanswered::Stranger);
        }
        Ok(self.handler.access.client(client))
    }
}
