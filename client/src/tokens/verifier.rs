//! Verifies access tokens locally, in the service that receives them.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::jwk::{Jwk, JwkSet, KeyAlgorithm};
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use parking_lot::{Mutex, RwLock};
use serde::Deserialize;
use tokio::sync::oneshot;

use super::introspections::Introspections;
use super::proof::{KeyProof, ReplayCache};
use super::revocations::RevocationList;
use super::sha256_base64url;
use crate::client::Client;
use crate::error::Error;
use crate::runtime;
use crate::watch::Watch;

/// How often the verifier reloads the cluster's public keys. The interval is short because, after a key is
/// stolen, nodes start signing with its replacement only minutes after publishing it.
const KEY_REFRESH_INTERVAL: Duration = Duration::from_secs(10);
/// The delay between attempts to resubscribe to the change feed.
const RESUBSCRIBE_DELAY: Duration = Duration::from_secs(1);

/// The claims of an access token. Times are in seconds since the Unix epoch.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[non_exhaustive]
pub struct Claims {
    /// The subject: the user or machine that is logged in to the session.
    pub sub: String,
    /// When the token expires, in seconds since the Unix epoch.
    pub exp: u64,
    /// When the token was issued, in seconds since the Unix epoch.
    pub iat: u64,
    /// The hash that identifies the session in change feed events, in hexadecimal. It cannot be used as a
    /// session ID.
    pub sid: String,
    /// The session's namespace.
    pub namespace: String,
    /// The login's assurance level, which says how strongly the user authenticated.
    pub acr: String,
    /// When the user logged in, in seconds since the Unix epoch.
    pub auth_time: u64,
    /// The principal's roles.
    #[serde(default)]
    pub roles: Vec<String>,
    /// The key or certificate that the token is bound to. Empty for a plain bearer token. `jkt` is the
    /// thumbprint of a key, which [`TokenVerifier::verify_with_proof`] checks. `x5t#S256` is the thumbprint
    /// of a certificate, which [`TokenVerifier::verify_with_certificate`] checks.
    #[serde(default)]
    pub cnf: HashMap<String, String>,
    /// The remaining claims by name, including the session attributes that the namespace's policy lists.
    #[serde(flatten)]
    pub other: serde_json::Map<String, serde_json::Value>,
}

/// The reason why a token was rejected. Do not reveal the reason to the sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TokenRefused {
    /// The token was not signed by this cluster, is for another service or namespace, or was modified.
    #[error("the token is not valid for this service")]
    Invalid,
    /// The token has expired.
    #[error("the token has expired")]
    Expired,
    /// The token's session was revoked, or its user has left the session.
    #[error("the token's session was revoked")]
    Ended,
    /// The sender did not prove possession of the key or certificate that the token is bound to, or replayed
    /// a proof.
    #[error("the token's proof of possession is missing or invalid")]
    Unproven,
    /// The verifier cannot tell whether the token's session was revoked. The token was issued before the
    /// verifier started or before a gap in its change feed, or its login was too close to a global logout.
    /// Call [`TokenVerifier::confirm`] to check with a node.
    #[error("the verifier cannot rule out a revocation, so the token must be confirmed")]
    Unconfirmed,
}

/// Verifies access tokens locally, for one namespace and one audience. The verifier follows the change feed,
/// so it rejects a token as soon as the session's revocation reaches the nearest region.
///
/// An API key cannot reach the feed. With one, every [`Self::confirm`] asks a node, and a token passes
/// verification only for two seconds afterward.
///
/// ```
/// # use sojourn_client::{Client, Error};
/// # async fn serve(client: Client, header: &str) -> Result<(), Error> {
/// let verifier = client.token_verifier("shop", "orders").await?;
/// let token = header.strip_prefix("Bearer ").unwrap_or_default();
/// verifier.confirm(token).await?;
/// match verifier.verify(token) {
///     Ok(claims) => println!("{} orders", claims.sub),
///     Err(refused) => println!("401: {refused}"),
/// }
/// # Ok(())
/// # }
/// ```
pub struct TokenVerifier {
    state: Arc<VerifierState>,
    _shutdown_tx: oneshot::Sender<()>,
}

/// The state that a `TokenVerifier` shares with its background task.
struct VerifierState {
    client: Client,
    namespace: String,
    audience: String,
    /// The default issuer, and each issuer that a node has reported. They differ while it is being changed.
    issuers: RwLock<BTreeSet<String>>,
    verification_keys: RwLock<VerificationKeys>,
    revocations: RwLock<RevocationList>,
    /// Replaces `revocations` if there is no change feed.
    introspections: Option<Mutex<Introspections>>,
    replay_cache: Mutex<ReplayCache>,
}

/// Public keys by key ID (`kid`), each with the only algorithm that it may be used with.
type VerificationKeys = HashMap<String, (Algorithm, DecodingKey)>;

impl Client {
    /// Creates a verifier for the access tokens that `namespace` issues for the service `audience`.
    ///
    /// This method waits for the next whole second before it returns, because token timestamps have
    /// one-second precision. The verifier can then tell that any later token was issued after it began to
    /// track revocations.
    ///
    /// # Errors
    /// Fails if no node responds in time, or if this client lacks permission to watch the namespace.
    pub async fn token_verifier(&self, namespace: &str, audience: &str) -> Result<TokenVerifier, Error> {
        let watch = if self.uses_api_key() {
            None
        } else {
            Some(self.watch(namespace).revocations_only().include_user_changes().await?)
        };
        // Subscribe first, so that the feed covers every revocation after the time in this response.
        let response = self.fetch_verification_keys().await?;
        let feed_started_ms =
            if response.answered_at_ms > 0 { response.answered_at_ms } else { self.cluster_clock().now_ms() };
        // Token timestamps are whole seconds. Wait for the next second, so that tokens issued from now on
        // need no confirmation.
        tokio::time::sleep(Duration::from_millis(1_000 - feed_started_ms % 1_000)).await;
        let state = Arc::new(VerifierState {
            client: self.clone(),
            namespace: namespace.to_owned(),
            audience: audience.to_owned(),
            issuers: RwLock::new([format!("sojourn://{}", self.cluster_id())].into()),
            verification_keys: RwLock::new(parse_key_set(&response.jwks)?),
            revocations: RwLock::new(RevocationList::new(feed_started_ms)),
            introspections: watch.is_none().then(Mutex::default),
            replay_cache: Mutex::default(),
        });
        state.accept_issuer(response.issuer);
        let (shutdown_tx, shutdown_rx) = oneshot::channel();
        let task_state = state.clone();
        runtime::spawn(async move {
            tokio::select! {
                _ = shutdown_rx => {}
                () = task_state.follow_revocations(watch) => {}
                () = task_state.refresh_keys_and_prune_revocations() => {}
            }
        });
        Ok(TokenVerifier { state, _shutdown_tx: shutdown_tx })
    }
}

fn parse_key_set(set: &str) -> Result<VerificationKeys, Error> {
    let set: JwkSet =
        serde_json::from_str(set).map_err(|_| Error::protocol_violation("the key set is malformed"))?;
    let key = |jwk: &Jwk| {
        let algorithm = match jwk.common.key_algorithm? {
            KeyAlgorithm::EdDSA => Algorithm::EdDSA,
            KeyAlgorithm::ES256 => Algorithm::ES256,
            _ => return None,
        };
        Some((jwk.common.key_id.clone()?, (algorithm, DecodingKey::from_jwk(jwk).ok()?)))
    };
    Ok(set.keys.iter().filter_map(key).collect())
}

impl TokenVerifier {
    /// Verifies a bearer token and returns its claims.
    ///
    /// # Errors
    /// Fails if the token is not valid, or if it is bound to a key or certificate.
    pub fn verify(&self, token: &str) -> Result<Claims, TokenRefused> {
        Some(self.validate_and_check_revocation(token)?)
            .filter(|claims| claims.cnf.is_empty())
            .ok_or(TokenRefused::Unproven)
    }

    /// Like [`Self::verify`], for a certificate-bound token. `certificate` is the DER-encoded certificate
    /// that the sender presented in the TLS handshake.
    ///
    /// # Errors
    /// Fails if the token is not valid, or if it is not bound to this certificate.
    pub fn verify_with_certificate(&self, token: &str, certificate: &[u8]) -> Result<Claims, TokenRefused> {
        let is_bound_to_certificate =
            |claims: &Claims| claims.cnf.get("x5t#S256") == Some(&sha256_base64url(certificate));
        Some(self.validate_and_check_revocation(token)?)
            .filter(is_bound_to_certificate)
            .ok_or(TokenRefused::Unproven)
    }

    /// Asks a node whether a token's session is live, but only if verification would reject the token as
    /// [`TokenRefused::Unconfirmed`]. If the session is live, the token passes verification from then on. For
    /// any other token, this method returns without a network request. With an API key, it asks about every
    /// valid token.
    ///
    /// # Errors
    /// Fails if no node responds in time, or if this client lacks permission to read the namespace.
    pub async fn confirm(&self, token: &str) -> Result<(), Error> {
        let VerifierState { client, namespace, revocations, introspections, .. } = &*self.state;
        if let Some(introspections) = introspections {
            if self.decode_and_validate(token).is_ok() {
                let is_active = client.is_token_active(namespace, token).await?;
                introspections.lock().record(token, is_active);
            }
            return Ok(());
        }
        // Read this before sending the request, so that a logout or a feed gap during the request invalidates the
        // confirmation.
        let asked_at = revocations.read().position;
        let is_unconfirmed =
            |claims: &Claims| revocations.read().check_not_revoked(claims) == Err(TokenRefused::Unconfirmed);
        if let Some(claims) = self.decode_and_validate(token).ok().filter(is_unconfirmed)
            && client.is_token_active(namespace, token).await?
        {
            revocations.write().mark_session_live(&claims, asked_at, client.cluster_clock().now_ms());
        }
        Ok(())
    }

    fn validate_and_check_revocation(&self, token: &str) -> Result<Claims, TokenRefused> {
        let claims = self.decode_and_validate(token)?;
        match &self.state.introspections {
            Some(introspections) => introspections.lock().check(token)?,
            None => self.state.revocations.read().check_not_revoked(&claims)?,
        }
        Ok(claims)
    }

    /// Checks a token's signature, issuer, audience, namespace and expiry, and returns its claims. Does not
    /// check for revocation.
    fn decode_and_validate(&self, token: &str) -> Result<Claims, TokenRefused> {
        let state = &self.state;
        let header = jsonwebtoken::decode_header(token).map_err(|_| TokenRefused::Invalid)?;
        let key = header.kid.and_then(|kid| state.verification_keys.read().get(&kid).cloned());
        let (algorithm, key) =
            key.filter(|_| header.typ.as_deref() == Some("at+jwt")).ok_or(TokenRefused::Invalid)?;
        let mut validation = Validation::new(algorithm);
        validation.iss = Some(state.issuers.read().iter().cloned().collect());
        validation.set_audience(&[&state.audience]);
        // Expiry is checked below, against the estimated cluster time.
        validation.validate_exp = false;
        let decoded = sojourn_jwt::internal::decode::<Claims>(token, &key, &validation)
            .map_err(|_| TokenRefused::Invalid)?;
        let claims = decoded.claims;
        if claims.namespace != state.namespace {
            return Err(TokenRefused::Invalid);
        }
        if claims.exp.saturating_mul(1_000) <= state.client.cluster_clock().now_ms() {
            return Err(TokenRefused::Expired);
        }
        Ok(claims)
    }

    /// Like [`Self::verify`], for a key-bound token whose sender includes a `DPoP` proof with each request.
    /// This verifier accepts each proof only once. Replay detection is not shared with other processes.
    ///
    /// # Errors
    /// Fails if the token is not valid, if it is not bound to the proof's key, or if the proof does not match
    /// this request.
    pub fn verify_with_proof(&self, token: &str, proof: &KeyProof<'_>) -> Result<Claims, TokenRefused> {
        let claims = self.validate_and_check_revocation(token)?;
        let now_s = self.state.client.cluster_clock().now_ms() / 1_000;
        let verified = proof.verify(Some(token), now_s).ok_or(TokenRefused::Unproven)?;
        let is_bound_to_key = claims.cnf.get("jkt") == Some(&verified.key_thumbprint);
        // Record the proof only if the token is bound to its key, so that other senders cannot fill the
        // replay cache.
        if is_bound_to_key && self.state.replay_cache.lock().try_mark_proof_used(&verified, now_s) {
            return Ok(claims);
        }
        Err(TokenRefused::Unproven)
    }
}

impl VerifierState {
    fn accept_issuer(&self, issuer: String) {
        // Older nodes report no issuer.
        if !issuer.is_empty() {
            self.issuers.write().insert(issuer);
        }
    }

    async fn follow_revocations(&self, watch: Option<Watch>) {
        let Some(mut watch) = watch else { return std::future::pending().await };
        loop {
            while let Some(Ok(events)) = watch.next().await {
                let now_ms = self.client.cluster_clock().now_ms();
                let mut revocations = self.revocations.write();
                events.iter().for_each(|event| revocations.apply_feed_event(event, now_ms));
            }
            // Resume from the cursor, so that revocations during the outage are still delivered.
            let cursor = watch.cursor();
            watch = loop {
                match self
                    .client
                    .watch(&self.namespace)
                    .revocations_only()
                    .include_user_changes()
                    .from_cursor(cursor.clone())
                    .await
                {
                    Ok(watch) => break watch,
                    Err(error) => tracing::debug!(%error, "failed to reconnect to the change feed"),
                }
                tokio::time::sleep(RESUBSCRIBE_DELAY).await;
            };
        }
    }

    async fn refresh_keys_and_prune_revocations(&self) {
        loop {
            tokio::time::sleep(KEY_REFRESH_INTERVAL).await;
            self.revocations.write().prune_expired(self.client.cluster_clock().now_ms());
            if let Some(introspections) = &self.introspections {
                introspections.lock().prune_expired();
            }
            let response = self.client.fetch_verification_keys().await;
            match response.and_then(|response| Ok((parse_key_set(&response.jwks)?, response.issuer))) {
                Ok((keys, issuer)) => {
                    *self.verification_keys.write() = keys;
                    self.accept_issuer(issuer);
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to refresh token keys; keeping the previous ones")
                }
            }
        }
    }
}
