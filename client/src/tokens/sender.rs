//! A test helper that signs `DPoP` proofs with its own key, as a browser does.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};

pub(crate) struct DpopProofSigner {
    pub(crate) private_key: EncodingKey,
    pub(crate) jwk: Jwk,
}

impl DpopProofSigner {
    pub(crate) fn new() -> Self {
        let rng = SystemRandom::new();
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &rng).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, pkcs8.as_ref(), &rng).unwrap();
        let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|half| URL_SAFE_NO_PAD.encode(half));
        let jwk = json!({ "kty": "EC", "crv": "P-256", "x": x, "y": y });
        Self {
            private_key: EncodingKey::from_ec_der(pkcs8.as_ref()),
            jwk: serde_json::from_value(jwk).unwrap(),
        }
    }

    pub(crate) fn sign_proof(&self, typ: &str, claims: Value) -> String {
        let typ = Some(typ.to_owned());
        let jwk = Some(self.jwk.clone());
        let header = Header { typ, jwk, ..Header::new(Algorithm::ES256) };
        sojourn_jwt::internal::encode(&header, &claims, &self.private_key).unwrap()
    }
}
