//! Verifies signatures that another implementation made: the `crypto` module of Node.js signed `signatures.json`.

use jsonwebtoken::DecodingKeyKind;
use jsonwebtoken::jwk::Jwk;
use serde::Deserialize;

use jsonwebtoken::{Algorithm, DecodingKey};

use crate::internal::verify;

const MESSAGE: &str = "header.claims";

#[derive(Deserialize)]
struct Sample {
    key: Jwk,
    is_accepted: bool,
    signatures: Vec<(Algorithm, String)>,
}

#[test]
fn accepts_a_signature_only_with_its_own_key_algorithm_and_message() {
    let samples: Vec<Sample> = serde_json::from_str(include_str!("signatures.json")).unwrap();
    let signatures: Vec<_> = samples.iter().flat_map(|sample| &sample.signatures).collect();
    assert_eq!(signatures.len(), 11);
    for sample in &samples {
        let key = DecodingKey::from_jwk(&sample.key).unwrap();
        for (algorithm, _) in &signatures {
            for (_, signature) in &signatures {
                let is_own = sample.signatures.contains(&(*algorithm, signature.clone()));
                assert_eq!(
                    verify(signature, MESSAGE, &key, *algorithm),
                    is_own && sample.is_accepted,
                    "{algorithm:?}"
                );
                assert!(!verify(signature, "header.other", &key, *algorithm));
            }
        }
    }
}

#[test]
fn accepts_an_rsa_modulus_with_a_sign_byte() {
    let samples: Vec<Sample> = serde_json::from_str(include_str!("signatures.json")).unwrap();
    let key = DecodingKey::from_jwk(&samples[0].key).unwrap();
    let DecodingKeyKind::RsaModulusExponent { n, e } = key.kind() else { panic!("not an RSA key") };
    let signed = DecodingKey::from_rsa_raw_components(&[&[0], n.as_slice()].concat(), e);
    let (algorithm, signature) = &samples[0].signatures[0];
    assert!(verify(signature, MESSAGE, &signed, *algorithm));
}
