//! The index keys, which hash session IDs. A cluster records them once, so that an ID keeps its record whatever happens
//! to the key files.
//!
//! The cluster record and backups contain them in encrypted form. The encryption is deterministic, so that nodes and
//! clusters can compare and merge the results as text.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use super::ClusterKey;

const CIPHER_KEY_CONTEXT: &str = "sojourn 2027-01 index key wrapping v1";
const NONCE_KEY_CONTEXT: &str = "sojourn 2027-01 index key nonce v1";

/// Encrypts and decrypts index keys, with a secret that every node of the cluster has permanently.
#[derive(Clone)]
pub struct IndexKeyCipher {
    cipher_key: [u8; 32],
    nonce_key: [u8; 32],
}

impl IndexKeyCipher {
    /// `cluster_secret` is the first cluster key's [`ClusterKey::session_id_hash_secret`].
    #[must_use]
    pub fn new(cluster_secret: &[u8; 32]) -> Self {
        Self {
            cipher_key: blake3::derive_key(CIPHER_KEY_CONTEXT, cluster_secret),
            nonce_key: blake3::derive_key(NONCE_KEY_CONTEXT, cluster_secret),
        }
    }

    /// Returns the index key of `id_key` as `FINGERPRINT:CIPHERTEXT`. It does not reveal the ID key's other secrets.
    #[must_use]
    pub fn wrap(&self, id_key: &ClusterKey) -> Option<String> {
        let fingerprint = id_key.fingerprint().to_string();
        let mut text = id_key.session_id_hash_secret().to_vec();
        // The nonce is a keyed hash of the plaintext, so different keys never share one.
        let nonce: [u8; NONCE_LEN] = *blake3::keyed_hash(&self.nonce_key, &text).as_bytes().first_chunk()?;
        let aad = Aad::from(&fingerprint);
        self.cipher()?.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), aad, &mut text).ok()?;
        Some(format!("{fingerprint}:{}", URL_SAFE_NO_PAD.encode([&nonce[..], &text].concat())))
    }

    /// Returns the secret that hashes session IDs, or `None` if `wrapped` is corrupt or from another cluster key.
    #[must_use]
    pub fn unwrap(&self, wrapped: &str) -> Option<[u8; 32]> {
        let (fingerprint, encoded) = wrapped.split_once(':')?;
        let mut bytes = URL_SAFE_NO_PAD.decode(encoded).ok()?;
        let (nonce, text) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        <[u8; 32]>::try_from(&*self.cipher()?.open_in_place(nonce, Aad::from(fingerprint), text).ok()?).ok()
    }

    /// Returns the fingerprint of the ID key from which a wrapped index key is derived.
    #[must_use]
    pub fn fingerprint_of(wrapped: &str) -> &str {
        wrapped.split_once(':').map_or("", |(fingerprint, _)| fingerprint)
    }

    fn cipher(&self) -> Option<LessSafeKey> {
        UnboundKey::new(&AES_256_GCM, &self.cipher_key).ok().map(LessSafeKey::new)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn fuzz_only_the_own_unmodified_text_unwraps(key in any::<[u8; 32]>(), at in 0_usize..100, other in "[ -~]") {
            let key = ClusterKey::from_bytes(key);
            let cipher = IndexKeyCipher::new(&[1; 32]);
            let wrapped = cipher.wrap(&key).unwrap();
            prop_assert_eq!(cipher.wrap(&key).unwrap(), wrapped.clone());
            prop_assert_eq!(cipher.unwrap(&wrapped), Some(key.session_id_hash_secret()));
            prop_assert_eq!(IndexKeyCipher::new(&[2; 32]).unwrap(&wrapped), None);
            let mut edited = wrapped.clone();
            edited.replace_range(at..=at, &other);
            prop_assert_eq!(cipher.unwrap(&edited).is_some(), edited == wrapped);
        }
    }
}
