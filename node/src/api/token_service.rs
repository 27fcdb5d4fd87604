//! `sojourn.token.v1.TokenService`.

use std::sync::Arc;
use std::time::Duration;

use sojourn_proto::session::v1 as session_pb;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::token::v1 as pb;
use sojourn_proto::token::v1::token_service_server::TokenService;
use tonic::{Request, Response, Status};

use super::access::Governed;
use super::handler::{Handler, Hop};
use super::status::{Failure, Reason};
use super::timeout;
use crate::access::Caller;
use crate::env::Rng;
use crate::session::Key;
use crate::tokens::{Claims, Tokens};

const LIFETIME_MS_DEFAULT: u64 = 300_000;
const LIFETIME_MS_MAX: u64 = 3_600_000;
const AUDIENCE_BYTES_MAX: usize = 256;
/// Base64url of a SHA-256 hash.
const THUMBPRINT_BYTES: usize = 43;

/// The service.
pub(super) struct TokenCalls {
    handler: Arc<Handler>,
    tokens: Arc<Tokens>,
}

impl TokenCalls {
    #[must_use]
    pub(super) fn new(handler: Arc<Handler>, tokens: Arc<Tokens>) -> Self {
        Self { handler, tokens }
    }

    async fn mint(
        &self,
        caller: &Caller,
        request: pb::MintRequest,
        timeout: Option<Duration>,
    ) -> Result<pb::MintResponse, Failure> {
        check(&request)?;
        let options = session_pb::ReadOptions {
            causal_token: request.causal_token.clone(),
            // Without a login there is nobody whom it could name.
            login_level_min: 1,
            ..Default::default()
        };
        let get = session_pb::GetRequest {
            namespace: request.namespace.clone(),
            session_id: request.session_id.clone(),
            options: Some(options),
        };
        match self.handler.call_of(caller, Call::Get(get), timeout, Hop::First).await {
            Reply::Get(read) => self.signed(
                caller,
                &request,
                read.session.unwrap_or_default(),
                String::new(),
                read.causal_token,
            ),
            reply => Err(failed(reply)),
        }
    }

    async fn refresh(
        &self,
        caller: &Caller,
        request: pb::RefreshRequest,
        timeout: Option<Duration>,
    ) -> Result<pb::MintResponse, Failure> {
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
        check(&mint)?;
        let options = session_pb::WriteOptions {
            idempotency_key,
            causal_token: mint.causal_token.clone(),
            ..Default::default()
        };
        let rotate = session_pb::RotateRequest {
            namespace: mint.namespace.clone(),
            session_id: mint.session_id.clone(),
            grace_ms: Some(0),
            touch: true,
            return_session: true,
            options: Some(options),
            end_if_replaced: true,
            ..Default::default()
        };
        match self.handler.call_of(caller, Call::Rotate(rotate), timeout, Hop::First).await {
            Reply::Rotate(made) => self.signed(
                caller,
                &mint,
                made.session.unwrap_or_default(),
                made.session_id,
                made.causal_token,
            ),
            reply => Err(failed(reply)),
        }
    }

    fn signed(
        &self,
        caller: &Caller,
        request: &pb::MintRequest,
        session: session_pb::Session,
        session_id: String,
        causal_token: bytes::Bytes,
    ) -> Result<pb::MintResponse, Failure> {
        let auth = session.auth.filter(|auth| !auth.principal.is_empty()).ok_or_else(|| {
            Failure::new(Reason::LoginNeeded, "nobody has logged in to the session").with("missing", "login")
        })?;
        let now_ms = self.handler.coordinator.env.clock.wall_ms();
        let lifetime_ms = if request.lifetime_ms == 0 { LIFETIME_MS_DEFAULT } else { request.lifetime_ms };
        let exp = now_ms.saturating_add(lifetime_ms).min(session.absolute_deadline_ms) / 1_000;
        let jti: u128 = self.handler.coordinator.env.rng.with(|rng| rng.random());
        let key = <[u8; 16]>::try_from(&session.feed_key[..]).unwrap_or_default();
        let claims = Claims {
            iss: self.tokens.issuer.clone(),
            sub: auth.principal,
            aud: request.audience.clone(),
            exp,
            iat: now_ms / 1_000,
            jti: format!("{jti:032x}"),
            client_id: caller.name().unwrap_or_default().to_owned(),
            sid: format!("{:032x}", u128::from_be_bytes(key)),
            namespace: request.namespace.clone(),
            acr: auth.level.to_string(),
            amr: auth.methods,
            auth_time: auth.auth_time_ms / 1_000,
            roles: auth.roles,
            cnf: bindings(request).map(|(_, claim, it)| (claim.to_owned(), it.clone())).collect(),
        };
        let unsigned = |_| Failure::new(Reason::Internal, "the token cannot be signed");
        let access_token = self.tokens.sign(&claims).map_err(unsigned)?;
        Ok(pb::MintResponse { access_token, expires_at_ms: exp * 1_000, session_id, causal_token })
    }

    pub(super) async fn introspect(
        &self,
        request: pb::IntrospectRequest,
        timeout: Option<Duration>,
    ) -> Result<pb::IntrospectResponse, Failure> {
        let coordinator = &self.handler.coordinator;
        let found = self.tokens.check(&request.access_token, coordinator.env.clock.wall_ms());
        let Some(claims) = found.filter(|claims| claims.namespace == request.namespace) else {
            return Ok(pb::IntrospectResponse::default());
        };
        let key = Key(u128::from_str_radix(&claims.sid, 16).unwrap_or_default().to_be_bytes());
        let live =
            coordinator.admitted(timeout, |deadline| coordinator.is_live_by_key(key, deadline)).await?;
        let claims = serde_json::to_string(&claims).unwrap_or_default();
        Ok(if live { pb::IntrospectResponse { active: true, claims } } else { Default::default() })
    }
}

/// What a token is to be bound to: the field of the request, the member of `cnf`, and the thumbprint.
fn bindings(request: &pb::MintRequest) -> impl Iterator<Item = (&'static str, &'static str, &String)> {
    let all = [
        ("key_thumbprint", "jkt", &request.key_thumbprint),
        ("certificate_thumbprint", "x5t#S256", &request.certificate_thumbprint),
    ];
    all.into_iter().filter(|(.., thumbprint)| !thumbprint.is_empty())
}

fn check(request: &pb::MintRequest) -> Result<(), Failure> {
    if !(1..=AUDIENCE_BYTES_MAX).contains(&request.audience.len()) {
        return Err(Failure::field("audience", "1 to 256 bytes"));
    }
    if request.lifetime_ms > LIFETIME_MS_MAX || (1..1_000).contains(&request.lifetime_ms) {
        return Err(Failure::field("lifetime_ms", "0, or 1000 to 3600000"));
    }
    let is_thumbprint = |text: &str| {
        text.len() == THUMBPRINT_BYTES
            && text.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
    };
    if let Some((field, ..)) = bindings(request).find(|(.., it)| !is_thumbprint(it)) {
        return Err(Failure::field(field, "empty, or 43 characters of base64url"));
    }
    Ok(())
}

fn failed(reply: Reply) -> Failure {
    match reply {
        Reply::Error(error) => error.into(),
        _ => Failure::new(Reason::Internal, "unexpected answer"),
    }
}

/// Methods differ only in their types.
macro_rules! unary {
    ($($method:ident: $request:ident -> $response:ident by |$self:ident, $caller:ident, $message:ident, $timeout:ident| $call:expr;)*) => {
        #[tonic::async_trait]
        impl TokenService for TokenCalls {
            $(async fn $method(
                &self,
                request: Request<pb::$request>,
            ) -> Result<Response<pb::$response>, Status> {
                let (metadata, extensions, $message) = request.into_parts();
                let ($self, $caller) = (self, self.handler.caller(&extensions));
                $message.admit(&$caller).map_err(Failure::into_status)?;
                let $timeout = timeout::timeout(&metadata)?;
                $call.await.map(Response::new).map_err(Failure::into_status)
            })*
        }
    };
}

unary! {
    mint: MintRequest -> MintResponse by |this, caller, message, timeout| Self::mint(this, &caller, message, timeout);
    refresh: RefreshRequest -> MintResponse by |this, caller, message, timeout| Self::refresh(this, &caller, message, timeout);
    introspect: IntrospectRequest -> IntrospectResponse by |this, caller, message, timeout| Self::introspect(this, message, timeout);
    get_keys: GetKeysRequest -> GetKeysResponse by |this, _caller, _message, _timeout| async {
        let answered_at_ms = this.handler.coordinator.env.clock.wall_ms();
        Ok::<_, Failure>(pb::GetKeysResponse { jwks: this.tokens.key_set(answered_at_ms), answered_at_ms })
    };
}
