//! Envelope encryption with a disk key, which belongs to one node and can be rotated.
//!
//! Each startup generates a random data key, and stores it wrapped (encrypted) with the disk key. Rotating
//! the disk key does not rewrite any values: the next startup unwraps all data keys with the old key, and
//! wraps them with the new one. An attacker who has the old key and later obtains the disk cannot decrypt
//! anything.

use ring::aead::{Aad, NONCE_LEN, Nonce};
use sojourn_base::env::{Rng, SharedRng};
use zeroize::Zeroize;

use super::{StoreError, build_aead_key};
use crate::store::keys::WrappedKeys;

/// A fixed label that is authenticated, together with the data key's index, whenever the disk key encrypts a
/// data key. This prevents an encrypted data key from being used for another purpose or at another index.
const KEY_WRAP_CONTEXT: &[u8] = b"sojourn wrapped start key v1";

/// A node's key-encryption key (its disk key), which protects the data keys that encrypt the stored values.
/// During a key rotation, this also contains the previous disk key.
pub struct DiskKeys {
    /// The current disk key. It encrypts all data keys, which in turn encrypt the stored values.
    pub current: [u8; 32],
    /// The disk key that is being rotated out. It is used only to decrypt the stored data keys, so that the
    /// current disk key can encrypt them again.
    pub previous: Option<[u8; 32]>,
}

impl Drop for DiskKeys {
    fn drop(&mut self) {
        self.current.zeroize();
        self.previous.zeroize();
    }
}

impl DiskKeys {
    /// Decrypts the data keys in `wrapped` into `secrets`, in the same order. Tries the current disk
    /// encryption key first, and then the previous one. `wrapped` is empty if the store has never had such a
    /// key.
    pub(super) fn unwrap_data_keys(
        &self,
        wrapped: &WrappedKeys,
        secrets: &mut [[u8; 32]],
    ) -> Result<(), StoreError> {
        for (key_index, (wrapped, secret)) in wrapped.0.iter().zip(secrets).enumerate() {
            let keys = std::iter::once(&self.current).chain(&self.previous);
            let opened = keys.map(|key| unwrap_data_key(key, key_index, wrapped)).find_map(Result::transpose);
            *secret = opened.transpose()?.ok_or_else(|| StoreError::Unusable {
                detail:
                    "it is encrypted with a different key than the one in keys.disk_key_file; if you are \
                     rotating the key, set keys.previous_disk_key_file to the old key's file"
                        .to_owned(),
            })?;
        }
        Ok(())
    }

    /// Encrypts (wraps) the data keys in `secrets` with the current disk key, so that they can be stored.
    pub(super) fn wrap_data_keys(
        &self,
        secrets: &[[u8; 32]],
        rng: &SharedRng,
    ) -> Result<WrappedKeys, StoreError> {
        let key = build_aead_key(&self.current)?;
        let wrap = |(key_index, secret): (usize, &[u8; 32])| {
            let nonce: [u8; NONCE_LEN] = rng.with(|rng| rng.random());
            let mut text = *secret;
            let sealed = key.seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                associated_data(key_index),
                &mut text,
            );
            let wrap_error = |_| StoreError::Unusable { detail: "cannot wrap an encryption key".to_owned() };
            let tag = sealed.map_err(wrap_error)?;
            let mut wrapped = [0; 60];
            let parts = nonce.iter().chain(&text).chain(tag.as_ref());
            wrapped.iter_mut().zip(parts).for_each(|(byte, part)| *byte = *part);
            Ok(wrapped)
        };
        secrets.iter().enumerate().map(wrap).collect::<Result<_, _>>().map(WrappedKeys)
    }
}

/// Decrypts one stored data key with the disk key `key`. Returns `None` if it was encrypted with a different
/// key.
fn unwrap_data_key(
    key: &[u8; 32],
    key_index: usize,
    wrapped: &[u8; 60],
) -> Result<Option<[u8; 32]>, StoreError> {
    let key = build_aead_key(key)?;
    let nonce = &wrapped[..NONCE_LEN];
    let mut text = wrapped[NONCE_LEN..].to_vec();
    let Ok(nonce) = Nonce::try_assume_unique_for_key(nonce) else { return Ok(None) };
    let opened = key.open_in_place(nonce, associated_data(key_index), &mut text).ok();
    Ok(opened.and_then(|secret| <[u8; 32]>::try_from(&*secret).ok()))
}

fn associated_data(key_index: usize) -> Aad<Vec<u8>> {
    Aad::from([KEY_WRAP_CONTEXT, &(key_index as u64).to_be_bytes()].concat())
}
