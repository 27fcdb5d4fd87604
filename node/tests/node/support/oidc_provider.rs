//! An OpenID Connect provider that publishes one key and signs logout tokens with it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use axum::routing::get;
use axum::{Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use parking_lot::Mutex;
use rcgen::{KeyPair, PKCS_ED25519};
use serde_json::{Value, json};
use sojourn_node::env::Environment;
use tokio::net::TcpListener;

const ISSUER: &str = "https://sso.example";

pub(crate) struct TestProvider {
    /// The current key, and its ID.
    key: Arc<Mutex<(KeyPair, String)>>,
    jwks_uri: String,
    next_token_id: AtomicU64,
}

impl TestProvider {
    pub(crate) async fn start() -> Self {
        let key = Arc::new(Mutex::new(generate_key("first")));
        let published = key.clone();
        let key_set = move || async move {
            let (key, id) = &*published.lock();
            let public_key = URL_SAFE_NO_PAD.encode(key.public_key_raw());
            Json(json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": id, "x": public_key }] }))
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let jwks_uri = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(axum::serve(listener, Router::new().route("/", get(key_set))).into_future());
        Self { key, jwks_uri, next_token_id: AtomicU64::new(0) }
    }

    /// Withdraws the first key, and publishes a new one.
    pub(crate) fn rotate_key(&self) {
        *self.key.lock() = generate_key("second");
    }

    /// Returns the entry that makes a node accept this provider's logouts.
    pub(crate) fn config_toml(&self, name: &str, namespace: &str) -> String {
        format!(
            "[[http.oidc_provider]]\nname = '{name}'\nissuer = '{ISSUER}'\nclient_id = 'shop'\n\
             namespace = '{namespace}'\njwks_uri = '{}'\n",
            self.jwks_uri
        )
    }

    /// Signs a logout token. `claims` contains its `sid`, its `sub` or both.
    pub(crate) fn logout_token(&self, mut claims: Value) -> String {
        claims["iss"] = ISSUER.into();
        claims["aud"] = "shop".into();
        if claims["iat"].is_null() {
            claims["iat"] = (Environment::real().clock.wall_ms() / 1_000).into();
        }
        claims["jti"] = self.next_token_id.fetch_add(1, Ordering::Relaxed).to_string().into();
        claims["events"] = json!({ "http://schemas.openid.net/event/backchannel-logout": {} });
        let (key, id) = &*self.key.lock();
        let header = Header { kid: Some(id.clone()), ..Header::new(Algorithm::EdDSA) };
        sojourn_jwt::internal::encode(&header, &claims, &EncodingKey::from_ed_der(&key.serialize_der()))
            .unwrap()
    }
}

fn generate_key(id: &str) -> (KeyPair, String) {
    (KeyPair::generate_for(&PKCS_ED25519).unwrap(), id.to_owned())
}
