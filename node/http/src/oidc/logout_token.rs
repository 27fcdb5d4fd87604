//! Validates logout tokens, as section 2.6 of OpenID Connect Back-Channel Logout 1.0 requires.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::jwk::{AlgorithmParameters, Jwk, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey};
use serde_json::Value;
use sojourn_base::status::Failure;
use sojourn_config::OidcProviderConfig;
use sojourn_service::coordinator::LogoutToken;

const LOGOUT_EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";
/// The oldest token that is accepted, in seconds. It bounds replays even if a provider sets no expiry.
const TOKEN_AGE_S_MAX: f64 = 600.0;
/// How far the provider's clock may be ahead of this node's, in seconds.
const CLOCK_SKEW_S_MAX: f64 = 60.0;

/// Creates the failure for a token that is not as `expected` describes.
pub(super) fn invalid_token(expected: &str) -> Failure {
    Failure::invalid_field("logout_token", expected)
}

pub(super) fn is_public_signing_key(key: &Jwk) -> bool {
    !matches!(key.algorithm, AlgorithmParameters::OctetKey(_))
        && key.common.public_key_use.as_ref().is_none_or(|purpose| *purpose == PublicKeyUse::Signature)
}

/// A JWT whose signature and claims have not been checked.
pub(super) struct UnverifiedToken<'a> {
    algorithm: Algorithm,
    key_id: Option<String>,
    claims: Value,
    signed_part: &'a str,
    signature: &'a str,
}

impl<'a> UnverifiedToken<'a> {
    pub(super) fn parse(token: &'a str) -> Result<Self, Failure> {
        let parse = || {
            let (signed_part, signature) = token.rsplit_once('.')?;
            let (header, claims) = signed_part.split_once('.')?;
            let [header, claims] = [header, claims]
                .map(|part| serde_json::from_slice::<Value>(&URL_SAFE_NO_PAD.decode(part).ok()?).ok());
            // `crit` lists extensions that a recipient must understand, and none is implemented.
            let header = header.filter(|header| header.get("crit").is_none())?;
            Some(Self {
                // Other header parameters are ignored, whatever their types.
                algorithm: header.get("alg")?.as_str()?.parse().ok()?,
                key_id: serde_json::from_value(header["kid"].clone()).ok()?,
                claims: claims?,
                signed_part,
                signature,
            })
        };
        parse().ok_or_else(|| invalid_token("a signed, unencrypted JWT with a supported algorithm"))
    }

    pub(super) fn has_logout_event(&self) -> bool {
        self.claims["events"][LOGOUT_EVENT].is_object()
    }

    fn has_audience(&self, client_id: &str) -> bool {
        let claim = &self.claims["aud"];
        claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice).iter().any(|it| it == client_id)
    }

    /// Names the setting that differs from this token. The result quotes a claim, so verify the signature first.
    pub(super) fn describe_mismatch(&self, provider: &OidcProviderConfig) -> Option<String> {
        let describe = |setting: &str, value: &str, claim: &str| {
            let actual = self.claims[claim].to_string();
            format!("{setting} is {value:?}, but its logout token has the {claim} claim {actual:.200}")
        };
        if self.claims["iss"] != provider.issuer {
            return Some(describe("issuer", &provider.issuer, "iss"));
        }
        (!self.has_audience(&provider.client_id)).then(|| describe("client_id", &provider.client_id, "aud"))
    }

    /// Returns whether `key` made the token's signature.
    pub(super) fn is_signed_by(&self, key: &Jwk) -> bool {
        use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
        let algorithm = self.algorithm;
        // The sender chooses the algorithm. With HMAC, it could use a public key as the secret.
        let fits_key_type = matches!(
            (&key.algorithm, algorithm),
            (AlgorithmParameters::RSA(_), RS256 | RS384 | RS512 | PS256 | PS384 | PS512)
                | (AlgorithmParameters::EllipticCurve(_), ES256 | ES384)
                | (AlgorithmParameters::OctetKeyPair(_), EdDSA)
        );
        let key_info = &key.common;
        fits_key_type
            && is_public_signing_key(key)
            && key_info.key_algorithm.is_none_or(|allowed| allowed.to_string().parse() == Ok(algorithm))
            && (self.key_id.is_none() || key_info.key_id.is_none() || self.key_id == key_info.key_id)
            && DecodingKey::from_jwk(key).is_ok_and(|key| {
                sojourn_jwt::internal::verify(self.signature, self.signed_part, &key, algorithm)
            })
    }

    /// Checks that the claims make this a current logout token for the configured client. Also returns its `iat`.
    pub(super) fn validate_claims(
        &self,
        provider: &OidcProviderConfig,
        now_ms: u64,
    ) -> Result<(LogoutToken, u64), Failure> {
        let claims = &self.claims;
        let require = |is_valid: bool, expected| if is_valid { Ok(()) } else { Err(invalid_token(expected)) };
        require(claims["iss"] == provider.issuer, "from the configured issuer")?;
        require(self.has_audience(&provider.client_id), "for the configured client_id")?;
        // These two checks keep an ID token, which the user can obtain, from passing as a logout token.
        require(self.has_logout_event(), "a token with the back-channel logout event")?;
        require(claims.get("nonce").is_none(), "a token without a nonce claim")?;

        let now_s = now_ms as f64 / 1_000.0;
        let is_recent =
            |issued_s: f64| (now_s - TOKEN_AGE_S_MAX..=now_s + CLOCK_SKEW_S_MAX).contains(&issued_s);
        require(claims["iat"].as_f64().is_some_and(is_recent), "issued within the last 10 minutes")?;
        let time_if_present = |name| claims.get(name).map(|time| time.as_f64().unwrap_or(f64::NAN));
        require(time_if_present("exp").is_none_or(|expiry_s| now_s < expiry_s), "unexpired")?;
        require(
            time_if_present("nbf").is_none_or(|start_s| start_s <= now_s + CLOCK_SKEW_S_MAX),
            "already valid",
        )?;

        // A malformed `sid` must not count as absent, which would end all of the user's sessions.
        let text = |name| match &claims[name] {
            Value::Null => Ok(None),
            Value::String(text) if !text.is_empty() => Ok(Some(text.clone())),
            _ => Err(invalid_token("a token whose jti, sid and sub are non-empty strings")),
        };
        let token = LogoutToken {
            issuer: provider.issuer.clone(),
            token_id: text("jti")?.ok_or_else(|| invalid_token("a token with a jti claim"))?,
            session_id: text("sid")?,
            subject: text("sub")?,
        };
        Ok((token, claims["iat"].as_f64().unwrap_or(now_s) as u64))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use ring::hmac;
    use serde_json::json;

    use super::*;

    const NOW_S: u64 = 1_800_000_000;

    fn token(changes: Value) -> String {
        let mut claims = json!({
            "iss": "https://sso.example", "aud": "shop", "iat": NOW_S, "exp": NOW_S + 120, "jti": "1", "sid": "s",
            "events": { LOGOUT_EVENT: {} },
        });
        let fields = claims.as_object_mut().unwrap();
        fields.extend(changes.as_object().unwrap().clone());
        fields.retain(|_, value| !value.is_null());
        let signed = [json!({"typ": "JWT", "alg": "HS256", "nonce": 1}), claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, b"public"), signed.as_bytes());
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    fn validate(token: &str) -> Result<LogoutToken, Failure> {
        let provider = OidcProviderConfig {
            issuer: "https://sso.example".into(),
            client_id: "shop".into(),
            ..OidcProviderConfig::default()
        };
        UnverifiedToken::parse(token)?.validate_claims(&provider, NOW_S * 1_000).map(|(token, _)| token)
    }

    #[test]
    fn each_claim_is_checked() {
        for valid in [json!({}), json!({ "exp": null }), json!({ "aud": ["x", "shop"], "iat": NOW_S + 60 })] {
            assert_eq!(validate(&token(valid)).unwrap().session_id.as_deref(), Some("s"));
        }
        for (name, value) in [
            ("iss", json!("https://sso.example/")),
            ("aud", json!(["x"])),
            ("aud", Value::Null),
            ("events", json!({ "other": {} })),
            ("nonce", json!("n")),
            ("iat", Value::Null),
            ("iat", json!(NOW_S - 601)),
            ("iat", json!(NOW_S + 61)),
            ("exp", json!(NOW_S)),
            ("exp", json!("never")),
            ("nbf", json!(NOW_S + 61)),
            ("jti", Value::Null),
            ("sid", json!("")),
            ("sid", json!(7)),
        ] {
            assert!(validate(&token(json!({ name: value }))).is_err(), "{name}: {value}");
        }
    }

    #[test]
    fn published_symmetric_key_verifies_nothing() {
        let key =
            serde_json::from_value(json!({ "kty": "oct", "k": URL_SAFE_NO_PAD.encode("public") })).unwrap();
        assert!(!UnverifiedToken::parse(&token(json!({}))).unwrap().is_signed_by(&key));
    }

    proptest! {
        #[test]
        fn fuzz_corrupt_tokens_never_panic(place: prop::sample::Index, byte in 0x20..0x7f_u8, json in "[\\[\\]{}\"0:a]{0,8}") {
            let mut corrupt = token(json!({})).into_bytes();
            *place.get_mut(&mut corrupt) = byte;
            let _ = validate(std::str::from_utf8(&corrupt).unwrap());
            let parts = [r#"{"alg":"RS256"}"#, &json, ""].map(|part| URL_SAFE_NO_PAD.encode(part));
            prop_assert!(validate(&parts.join(".")).is_err());
        }
    }
}
