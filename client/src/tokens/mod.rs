//! Access tokens: asking for them, and checking them without asking anybody.

mod ends;
mod proof;
#[cfg(test)]
mod sender;
mod verifier;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use sojourn_proto::token::v1::token_service_client::TokenServiceClient;
use sojourn_proto::token::v1::{
    GetKeysRequest, GetKeysResponse, IntrospectRequest, MintRequest, MintResponse, RefreshRequest,
};
use tonic::transport::Channel;

pub use proof::KeyProof;
pub use verifier::{Claims, TokenRefused, TokenVerifier};

use crate::client::Client;
use crate::error::{Details, Error};
use crate::model::SessionId;

type Tokens = TokenServiceClient<Channel>;

/// A signed token for another service.
#[derive(Clone)]
pub struct AccessToken {
    /// To be sent as `Authorization: Bearer …`. A secret.
    pub token: String,
    /// When it ends, in milliseconds since the Unix epoch.
    pub expires_at_ms: u64,
}

impl std::fmt::Debug for AccessToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AccessToken").field("expires_at_ms", &self.expires_at_ms).finish_non_exhaustive()
    }
}

impl From<MintResponse> for AccessToken {
    fn from(minted: MintResponse) -> Self {
        Self { token: minted.access_token, expires_at_ms: minted.expires_at_ms }
    }
}

impl Client {
    /// A token of five minutes for a live session, by which `audience` knows who has logged in to it.
    ///
    /// # Errors
    /// [`Error::LoginNeeded`] if nobody has; else as [`Client::get`].
    pub async fn access_token(
        &self,
        namespace: &str,
        id: &SessionId,
        audience: &str,
    ) -> Result<AccessToken, Error> {
        self.mint(namespace, id, audience, MintRequest::default()).await
    }

    /// The same, bound to the key of whoever sent a request: nobody else can use the token. The request asks this
    /// service for it, so its proof names no token yet.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the proof is not good; else as [`Client::access_token`].
    pub async fn bound_access_token(
        &self,
        namespace: &str,
        id: &SessionId,
        audience: &str,
        proof: &KeyProof<'_>,
    ) -> Result<AccessToken, Error> {
        let proven = proof.check(None, self.nodes_clock().now_ms() / 1_000);
        let proven = proven.ok_or_else(|| {
            Error::InvalidArgument(Details::message("the proof is not good for this request"))
        })?;
        self.mint(
            namespace,
            id,
            audience,
            MintRequest { key_thumbprint: proven.thumbprint, ..MintRequest::default() },
        )
        .await
    }

    /// The same, bound to the certificate (DER) that the sender of a request has shown in its TLS handshake.
    ///
    /// # Errors
    /// As [`Client::access_token`].
    pub async fn certificate_bound_access_token(
        &self,
        namespace: &str,
        id: &SessionId,
        audience: &str,
        certificate: &[u8],
    ) -> Result<AccessToken, Error> {
        let binding = MintRequest { certificate_thumbprint: sha256(certificate), ..MintRequest::default() };
        self.mint(namespace, id, audience, binding).await
    }

    async fn mint(
        &self,
        namespace: &str,
        id: &SessionId,
        audience: &str,
        binding: MintRequest,
    ) -> Result<AccessToken, Error> {
        let request = MintRequest {
            namespace: namespace.to_owned(),
            session_id: id.reveal().to_owned(),
            audience: audience.to_owned(),
            ..binding
        };
        let call = |mut node: Tokens, request| async move { node.mint(request).await };
        self.ask_each_of(self.tokens_anywhere(), request, self.prepare_read(None, None), call)
            .await
            .map(Into::into)
    }

    /// The same, and another id for the session, which is the refresh token: the one that is shown is dead at once.
    /// Whoever shows it again ends the session, in every region.
    ///
    /// # Errors
    /// [`Error::Rotated`] if the id was replaced before; else as [`Client::access_token`].
    pub async fn refresh(
        &self,
        namespace: &str,
        id: &SessionId,
        audience: &str,
    ) -> Result<(AccessToken, SessionId), Error> {
        let idempotency_key = self.new_idempotency_key();
        let request = RefreshRequest {
            namespace: namespace.to_owned(),
            session_id: id.reveal().to_owned(),
            audience: audience.to_owned(),
            idempotency_key,
            ..RefreshRequest::default()
        };
        let call = |mut node: Tokens, request| async move { node.refresh(request).await };
        let settings = self.prepare_read(None, None);
        let minted: MintResponse = self.ask_each_of(self.tokens_anywhere(), request, settings, call).await?;
        let id = SessionId::new(&minted.session_id);
        Ok((minted.into(), id))
    }

    /// The keys of the cluster's tokens, as a JSON Web Key Set.
    ///
    /// # Errors
    /// No node answered in time.
    pub async fn token_keys(&self) -> Result<String, Error> {
        Ok(self.get_keys().await?.jwks)
    }

    async fn get_keys(&self) -> Result<GetKeysResponse, Error> {
        let call = |mut node: Tokens, request| async move { node.get_keys(request).await };
        self.ask_each_of(self.tokens_anywhere(), GetKeysRequest {}, self.prepare_read(None, None), call).await
    }

    async fn is_token_active(&self, namespace: &str, token: &str) -> Result<bool, Error> {
        let request = IntrospectRequest { namespace: namespace.to_owned(), access_token: token.to_owned() };
        let call = |mut node: Tokens, request| async move { node.introspect(request).await };
        Ok(self
            .ask_each_of(self.tokens_anywhere(), request, self.prepare_read(None, None), call)
            .await?
            .active)
    }
}

/// In base64url, as tokens and proofs have their hashes.
fn sha256(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, bytes))
}
