//! Access tokens: requesting them from a node, and verifying them locally.

mod introspections;
mod proof;
mod revocations;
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

pub use proof::KeyProof;
pub use verifier::{Claims, TokenRefused, TokenVerifier};

use crate::client::Client;
use crate::error::{Details, Error};
use crate::model::SessionId;
use crate::routing::RouteTarget;
use crate::transport::Channel;

type TokenRpcClient = TokenServiceClient<Channel>;

/// A signed access token (JWT) for calling another service.
#[derive(Clone)]
pub struct AccessToken {
    /// The token, to be sent as `Authorization: Bearer …`. Treat it as a secret.
    pub token: String,
    /// When the token expires, in milliseconds since the Unix epoch.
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
    /// Issues an access token that identifies the session's principal to the service `audience`. The token is
    /// valid for five minutes. Issuing it does not extend the session's idle timeout.
    ///
    /// # Errors
    /// Returns [`Error::LoginNeeded`] if the session has no login. Otherwise fails like [`Client::get`].
    pub async fn access_token(
        &self,
        namespace: &str,
        id: &SessionId,
        audience: &str,
    ) -> Result<AccessToken, Error> {
        self.mint_token(namespace, id, audience, MintRequest::default()).await
    }

    /// Like [`Client::access_token`], but binds the token to the key in a `DPoP` proof (RFC 9449), so that
    /// only the holder of that key can use it. `proof` is the proof that accompanied the HTTP request for the
    /// token, so it needs no access token hash (`ath`).
    ///
    /// # Errors
    /// Returns [`Error::InvalidArgument`] if the proof is invalid. Otherwise fails like
    /// [`Client::access_token`].
    pub async fn bound_access_token(
        &self,
        namespace: &str,
        id: &SessionId,
        audience: &str,
        proof: &KeyProof<'_>,
    ) -> Result<AccessToken, Error> {
        let verified = proof.verify(None, self.cluster_clock().now_ms() / 1_000);
        let verified = verified.ok_or_else(|| {
            Error::InvalidArgument(Details::from_message("the DPoP proof is not valid for this request"))
        })?;
        self.mint_token(
            namespace,
            id,
            audience,
            MintRequest { key_thumbprint: verified.key_thumbprint, ..MintRequest::default() },
        )
        .await
    }

    /// Like [`Client::access_token`], but binds the token to the DER-encoded certificate that the requester
    /// presented in its TLS handshake (RFC 8705).
    ///
    /// # Errors
    /// Fails like [`Client::access_token`].
    pub async fn certificate_bound_access_token(
        &self,
        namespace: &str,
        id: &SessionId,
        audience: &str,
        certificate: &[u8],
    ) -> Result<AccessToken, Error> {
        let binding =
            MintRequest { certificate_thumbprint: sha256_base64url(certificate), ..MintRequest::default() };
        self.mint_token(namespace, id, audience, binding).await
    }

    async fn mint_token(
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
        let rpc = |channel, request| async move { TokenRpcClient::new(channel).mint(request).await };
        self.send_unary_read(RouteTarget::AnyNode, request, rpc).await.map(Into::into)
    }

    /// Exchanges a session ID, used as a refresh token, for a new access token and a new session ID. Also
    /// restarts the session's idle timeout. The old ID becomes invalid immediately, and reusing it revokes
    /// the session in every region.
    ///
    /// # Errors
    /// Returns [`Error::Rotated`] if the ID was already replaced. Otherwise fails like
    /// [`Client::access_token`].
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
        let _cache_guard = self.invalidate_cache_during_write(namespace, id.reveal());
        let rpc = |channel, request| async move { TokenRpcClient::new(channel).refresh(request).await };
        let settings = self.settings_for_read(None, None);
        let minted: MintResponse = self.send_to_responsive_node(request, settings, rpc).await?;
        let id = SessionId::new(&minted.session_id);
        Ok((minted.into(), id))
    }

    /// Returns the public keys for verifying the cluster's access tokens, as a JSON Web Key Set.
    ///
    /// # Errors
    /// Fails if no node responds in time.
    pub async fn token_keys(&self) -> Result<String, Error> {
        Ok(self.fetch_verification_keys().await?.jwks)
    }

    async fn fetch_verification_keys(&self) -> Result<GetKeysResponse, Error> {
        let rpc = |channel, request| async move { TokenRpcClient::new(channel).get_keys(request).await };
        self.send_unary_read(RouteTarget::AnyNode, GetKeysRequest {}, rpc).await
    }

    async fn is_token_active(&self, namespace: &str, token: &str) -> Result<bool, Error> {
        let request = IntrospectRequest { namespace: namespace.to_owned(), access_token: token.to_owned() };
        let rpc = |channel, request| async move { TokenRpcClient::new(channel).introspect(request).await };
        Ok(self.send_unary_read(RouteTarget::AnyNode, request, rpc).await?.active)
    }
}

/// Returns the SHA-256 hash of `bytes` in base64url, the form that tokens and `DPoP` proofs use.
fn sha256_base64url(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, bytes))
}
