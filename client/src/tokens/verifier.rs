//! Checks tokens in the service that gets them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::jwk::{Jwk, JwkSet, KeyAlgorithm};
use jsonwebtoken::{Algorithm, DecodingKey, Validation};
use parking_lot::{Mutex, RwLock};
use serde::Deserialize;
use tokio::sync::oneshot;

use super::ends::Ends;
use super::proof::{KeyProof, Seen};
use super::sha256;
use crate::client::Client;
use crate::error::Error;
use crate::runtime;
use crate::watch::Watch;

/// Keys are asked for again after so long: an operator who replaces a stolen key tells the next one minutes ahead.
const KEYS_AGE_MAX: Duration = Duration::from_secs(10);
/// Before the change feed or the keys are asked for again.
const PAUSE: Duration = Duration::from_secs(1);

/// What a token says. Times are in seconds since the Unix epoch.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[non_exhaustive]
pub struct Claims {
    /// The principal.
    pub sub: String,
    /// When the token ends.
    pub exp: u64,
    /// When it was made.
    pub iat: u64,
    /// The session's key, as in the change feed.
    pub sid: String,
    /// The session's namespace.
    pub namespace: String,
    /// The assurance level of the login.
    pub acr: String,
    /// When the principal logged in.
    pub auth_time: u64,
    /// Its roles.
    #[serde(default)]
    pub roles: Vec<String>,
    /// The thumbprint of the key that the sender must prove to have, as `jkt`:
    /// [`TokenVerifier::verify_with_proof`] checks the proof. That of its certificate as `x5t#S256`.
    #[serde(default)]
    pub cnf: HashMap<String, String>,
}

/// Why a token is refused. Tell the sender no more than that it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TokenRefused {
    /// It is none of this cluster, not for this service or namespace, or was changed.
    #[error("the token is not good here")]
    Invalid,
    /// Its time is over.
    #[error("the token has expired")]
    Expired,
    /// Its session has ended.
    #[error("the session of the token has ended")]
    Ended,
    /// Its sender has not proved to have the key that it is bound to, or has shown the proof before.
    #[error("the sender of the token has not proved to have its key")]
    Unproven,
    /// It is older than what the verifier knows of logouts: [`TokenVerifier::confirm`] asks a node.
    #[error("the token is older than the verifier's knowledge of logouts")]
    Unconfirmed,
}

/// Checks the tokens of one namespace for one service, without asking a node. It follows the change feed, so that a
/// token is refused as soon as a logout has reached the nearest region.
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
    shared: Arc<Shared>,
    _alive: oneshot::Sender<()>,
}

struct Shared {
    client: Client,
    namespace: String,
    audience: String,
    issuer: String,
    keys: RwLock<Keys>,
    ends: RwLock<Ends>,
    proofs: Mutex<Seen>,
}

/// By their names, with the one algorithm that each is for.
type Keys = HashMap<String, (Algorithm, DecodingKey)>;

impl Client {
    /// Checks tokens of a namespace that are for `audience`. Takes up to a second.
    ///
    /// # Errors
    /// No node answered in time; or this client has no grant to follow the namespace.
    pub async fn token_verifier(&self, namespace: &str, audience: &str) -> Result<TokenVerifier, Error> {
        let watch = self.watch(namespace).revocations_only().await?;
        let told = self.get_keys().await?;
        let began_ms =
            if told.answered_at_ms > 0 { told.answered_at_ms } else { self.nodes_clock().now_ms() };
        // Tokens tell their time in seconds. Those that are made from the next one on need no confirmation.
        tokio::time::sleep(Duration::from_millis(1_000 - began_ms % 1_000)).await;
        let shared = Arc::new(Shared {
            client: self.clone(),
            namespace: namespace.to_owned(),
            audience: audience.to_owned(),
            issuer: format!("sojourn://{}", self.cluster_id()),
            keys: RwLock::new(keys(&told.jwks)?),
            ends: RwLock::new(Ends::since(began_ms)),
            proofs: Mutex::default(),
        });
        let (alive, ended) = oneshot::channel();
        let following = shared.clone();
        runtime::spawn(async move {
            tokio::select! {
                _ = ended => {}
                () = following.follow(watch) => {}
                () = following.keep_up() => {}
            }
        });
        Ok(TokenVerifier { shared, _alive: alive })
    }
}

fn keys(set: &str) -> Result<Keys, Error> {
    let set: JwkSet = serde_json::from_str(set).map_err(|_| Error::protocol("the key set cannot be read"))?;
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
    /// What a token says, if it is good.
    ///
    /// # Errors
    /// It is not, or it is bound to its sender.
    pub fn verify(&self, token: &str) -> Result<Claims, TokenRefused> {
        Some(self.of_live_session(token)?)
            .filter(|claims| claims.cnf.is_empty())
            .ok_or(TokenRefused::Unproven)
    }

    /// As [`Self::verify`], for a token that is bound to the certificate (DER) that its sender has shown in the TLS
    /// handshake.
    ///
    /// # Errors
    /// The token is not good, or not bound to this certificate.
    pub fn verify_with_certificate(&self, token: &str, certificate: &[u8]) -> Result<Claims, TokenRefused> {
        let is_bound_to_it = |claims: &Claims| claims.cnf.get("x5t#S256") == Some(&sha256(certificate));
        Some(self.of_live_session(token)?).filter(is_bound_to_it).ok_or(TokenRefused::Unproven)
    }

    /// Asks a node about a token that would be refused as [`TokenRefused::Unconfirmed`], so that it is good from then on if
    /// its session is live. For any other token nobody is asked.
    ///
    /// # Errors
    /// No node answered in time; or this client has no grant to read the namespace.
    pub async fn confirm(&self, token: &str) -> Result<(), Error> {
        let Shared { client, namespace, ends, .. } = &*self.shared;
        let told_since_ms = ends.read().told_since_ms;
        let is_unconfirmed = |claims: &Claims| ends.read().judge(claims) == Err(TokenRefused::Unconfirmed);
        if let Some(claims) = self.signed(token).ok().filter(is_unconfirmed)
            && client.is_token_active(namespace, token).await?
        {
            ends.write().confirm(claims.sid, told_since_ms);
        }
        Ok(())
    }

    fn of_live_session(&self, token: &str) -> Result<Claims, TokenRefused> {
        let claims = self.signed(token)?;
        self.shared.ends.read().judge(&claims)?;
        Ok(claims)
    }

    /// What a token says, if the cluster has signed it for this service and its time is not over.
    fn signed(&self, token: &str) -> Result<Claims, TokenRefused> {
        let shared = &self.shared;
        let header = jsonwebtoken::decode_header(token).map_err(|_| TokenRefused::Invalid)?;
        let key = header.kid.and_then(|kid| shared.keys.read().get(&kid).cloned());
        let (algorithm, key) =
            key.filter(|_| header.typ.as_deref() == Some("at+jwt")).ok_or(TokenRefused::Invalid)?;
        let mut rules = Validation::new(algorithm);
        rules.set_issuer(&[&shared.issuer]);
        rules.set_audience(&[&shared.audience]);
        // By the nodes' clock, below.
        rules.validate_exp = false;
        let decoded =
            jsonwebtoken::decode::<Claims>(token, &key, &rules).map_err(|_| TokenRefused::Invalid)?;
        let claims = decoded.claims;
        if claims.namespace != shared.namespace {
            return Err(TokenRefused::Invalid);
        }
        if claims.exp.saturating_mul(1_000) <= shared.client.nodes_clock().now_ms() {
            return Err(TokenRefused::Expired);
        }
        Ok(claims)
    }

    /// As [`Self::verify`], for a token that is bound to the key of its sender, who sends a proof with each request. A
    /// proof is good once at this verifier; other processes of the service do not know that it was used.
    ///
    /// # Errors
    /// The token is not good, not bound to a key, or the proof is not good for this request.
    pub fn verify_with_proof(&self, token: &str, proof: &KeyProof<'_>) -> Result<Claims, TokenRefused> {
        let claims = self.of_live_session(token)?;
        let now_s = self.shared.client.nodes_clock().now_ms() / 1_000;
        let proven = proof.check(Some(token), now_s).ok_or(TokenRefused::Unproven)?;
        let is_bound_to_it = claims.cnf.get("jkt") == Some(&proven.thumbprint);
        // Only then: strangers must not fill the memory for proofs.
        if is_bound_to_it && self.shared.proofs.lock().is_first(&proven, now_s) {
            return Ok(claims);
        }
        Err(TokenRefused::Unproven)
    }
}

impl Shared {
    async fn follow(&self, mut watch: Watch) {
        loop {
            while let Some(Ok(events)) = watch.next().await {
                let now_ms = self.client.nodes_clock().now_ms();
                let mut ends = self.ends.write();
                events.iter().for_each(|event| ends.heed(event, now_ms));
            }
            let cursor = watch.cursor();
            watch = loop {
                match self.client.watch(&self.namespace).revocations_only().from_cursor(cursor.clone()).await
                {
                    Ok(watch) => break watch,
                    Err(error) => tracing::debug!(%error, "the change feed cannot be followed"),
                }
                tokio::time::sleep(PAUSE).await;
            };
        }
    }

    async fn keep_up(&self) {
        loop {
            tokio::time::sleep(KEYS_AGE_MAX).await;
            self.ends.write().forget_old(self.client.nodes_clock().now_ms());
            match self.client.token_keys().await.and_then(|set| keys(&set)) {
                Ok(keys) => *self.keys.write() = keys,
                Err(error) => {
                    tracing::warn!(%error, "the keys of tokens cannot be renewed; the old ones stay")
                }
            }
        }
    }
}
