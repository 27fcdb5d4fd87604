//! The `ring` provider. It signs with the algorithms of access tokens, and verifies every asymmetric algorithm.

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::signature::{Error, Signer, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, EncodingKey};
use ring::error::Unspecified;
use ring::rand::SystemRandom;
use ring::signature::{
    self, EcdsaKeyPair, Ed25519KeyPair, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: |algorithm, key| Ok(Box::new(RingKey { algorithm: *algorithm, key: key.clone() })),
    verifier_factory: |algorithm, key| Ok(Box::new(RingKey { algorithm: *algorithm, key: key.clone() })),
    // Only the library's functions that create a JWK or its thumbprint need these, and Sojourn calls none.
    key_utils: KeyUtils::new_unimplemented(),
};

pub(crate) fn install_if_missing() {
    if CryptoProvider::try_get_default().is_none() {
        // This fails only if another thread has just installed a provider.
        let _ = PROVIDER.install_default();
    }
}

struct RingKey<K> {
    algorithm: Algorithm,
    key: K,
}

impl RingKey<EncodingKey> {
    fn sign_with_ring(&self, message: &[u8]) -> Result<signature::Signature, Unspecified> {
        let pkcs8 = self.key.as_bytes();
        match self.algorithm {
            // PKCS #8 version 1 has no public key that could be checked.
            Algorithm::EdDSA => Ok(Ed25519KeyPair::from_pkcs8_maybe_unchecked(pkcs8)?.sign(message)),
            Algorithm::ES256 => {
                let random = SystemRandom::new();
                EcdsaKeyPair::from_pkcs8(&signature::ECDSA_P256_SHA256_FIXED_SIGNING, pkcs8, &random)?
                    .sign(&random, message)
            }
            _ => Err(Unspecified),
        }
    }
}

impl Signer<Vec<u8>> for RingKey<EncodingKey> {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        self.sign_with_ring(message).map(|signature| signature.as_ref().to_vec()).map_err(|_| Error::new())
    }
}

impl JwtSigner for RingKey<EncodingKey> {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl Verifier<Vec<u8>> for RingKey<DecodingKey> {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), Error> {
        if self.key.family() != self.algorithm.family() {
            return Err(Error::new());
        }
        let result = match self.key.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                let parameters = match self.algorithm {
                    Algorithm::RS256 => &signature::RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::RS384 => &signature::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::RS512 => &signature::RSA_PKCS1_2048_8192_SHA512,
                    Algorithm::PS256 => &signature::RSA_PSS_2048_8192_SHA256,
                    Algorithm::PS384 => &signature::RSA_PSS_2048_8192_SHA384,
                    Algorithm::PS512 => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return Err(Error::new()),
                };
                // Some libraries prefix the modulus with a sign byte (RFC 7518, section 6.3.1.1), which ring rejects.
                let n = n.strip_prefix(&[0]).unwrap_or(n);
                RsaPublicKeyComponents { n, e: e.as_slice() }.verify(parameters, message, signature)
            }
            DecodingKeyKind::SecretOrDer(point) => {
                let curve: &dyn VerificationAlgorithm = match self.algorithm {
                    Algorithm::EdDSA => &signature::ED25519,
                    Algorithm::ES256 => &signature::ECDSA_P256_SHA256_FIXED,
                    Algorithm::ES384 => &signature::ECDSA_P384_SHA384_FIXED,
                    _ => return Err(Error::new()),
                };
                UnparsedPublicKey::new(curve, point).verify(message, signature)
            }
        };
        result.map_err(|_| Error::new())
    }
}

impl JwtVerifier for RingKey<DecodingKey> {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}
