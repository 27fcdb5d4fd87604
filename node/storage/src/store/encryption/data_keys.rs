//! Creates, stores and rewraps the data keys, which encrypt the values (envelope encryption).
//!
//! Each startup and each key rotation adds a data key. It is random, and stored wrapped (encrypted) with the node's disk
//! key or the active cluster key. A rotation rewrites no values: it only wraps all data keys again.
//!
//! While the first cluster key is the only one, data keys are instead derived from it and a stored salt, as in the
//! previous release. Wrapping them erases their salts, so that this key alone no longer yields them.

use ring::aead::{Aad, NONCE_LEN, Nonce};
use sojourn_base::env::{Rng, SharedRng};
use zeroize::{Zeroize, Zeroizing};

use super::build_aead_key;
use crate::store::keys::{
    DataKeySalts, KEY_FILE_REVISION_KEY, RECORDS_UNCHANGED_KEY, StoreMetadataValue, WrappedKeys,
};
use crate::store::{Batch, Store, StoreError, Tree, check_and_upgrade_format_version};

const DATA_KEY_DERIVATION_CONTEXT: &str = "sojourn 2026-11 key of one start at rest v1";
/// A fixed label that is authenticated, together with the data key's index, whenever a data key is wrapped. This
/// prevents a wrapped key from being used for another purpose or at another index.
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

/// The keys that protect a store's data keys.
pub struct StoreKeys {
    /// The key from which unwrapped data keys are derived.
    pub first_cluster_key: [u8; 32],
    /// The key that wraps the data keys.
    pub wrapping_key: [u8; 32],
    /// Further keys that may have wrapped them.
    pub unwrapping_keys: Vec<[u8; 32]>,
    /// Whether `wrapping_key` is a disk key, and not a cluster key.
    pub is_disk_key: bool,
    /// The revision of the cluster key file. The store rejects a lower one than it has seen.
    pub revision: u64,
}

impl Drop for StoreKeys {
    fn drop(&mut self) {
        self.first_cluster_key.zeroize();
        self.wrapping_key.zeroize();
        self.unwrapping_keys.zeroize();
    }
}

impl StoreKeys {
    /// Adds a data key to the store, durably. Returns all data keys, oldest first.
    pub(super) fn add_data_key(
        &self,
        store: &dyn Store,
        rng: &SharedRng,
    ) -> Result<Zeroizing<Vec<[u8; 32]>>, StoreError> {
        let mut batch = Batch::default();
        self.check_and_put_revision(store, &mut batch)?;
        let mut salts = DataKeySalts::get(store)?.unwrap_or_default();
        let wrapped = WrappedKeys::get(store)?.unwrap_or_default();
        // Reserve space for the new secret. A reallocation would leave a copy of the secrets in memory that
        // is not zeroized.
        let mut secrets = Zeroizing::new(Vec::with_capacity(salts.0.len() + 1));
        secrets.extend(salts.0.iter().map(|salt| derive_data_key(&self.first_cluster_key, salt)));
        let salt = rng.with(|rng| rng.random());
        salts.0.push(salt);
        if wrapped.0.is_empty() && !self.is_disk_key && self.wrapping_key == self.first_cluster_key {
            secrets.push(derive_data_key(&self.first_cluster_key, &salt));
        } else {
            self.unwrap_data_keys(&wrapped, &mut secrets)?;
            secrets.push(rng.with(|rng| rng.random()));
            self.wrap_data_keys(&secrets, rng)?.put(&mut batch);
            // The list still counts the data keys.
            salts.0.fill([0; 16]);
            if !self.has_wrapped(&wrapped)? {
                // The files keep the salts and the old wrapped keys until the next purge, which must not be skipped.
                batch.remove(Tree::Meta, RECORDS_UNCHANGED_KEY);
            }
            check_and_upgrade_format_version(store)?;
        }
        salts.put(&mut batch);
        store.apply(batch)?;
        // Sync before encrypting anything, so that no value can survive a crash without its data key.
        store.sync()?;
        Ok(secrets)
    }

    /// An outdated file would make the node accept retired keys again.
    fn check_and_put_revision(&self, store: &dyn Store, batch: &mut Batch) -> Result<(), StoreError> {
        let stored = store.get(Tree::Meta, &KEY_FILE_REVISION_KEY)?;
        let stored = stored.and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_be_bytes);
        if self.revision < stored {
            let detail = format!(
                "it was last used with revision {stored} of keys.cluster_key_file, but the file has revision {}; \
                 copy the current file from another node",
                self.revision
            );
            return Err(StoreError::Unusable { detail });
        }
        if self.revision > stored {
            batch.put(Tree::Meta, KEY_FILE_REVISION_KEY, self.revision.to_be_bytes());
        }
        Ok(())
    }

    fn has_wrapped(&self, wrapped: &WrappedKeys) -> Result<bool, StoreError> {
        let Some(first) = wrapped.0.first() else { return Ok(false) };
        Ok(Zeroizing::new(unwrap_data_key(&self.wrapping_key, 0, first)?).is_some())
    }

    /// Decrypts the data keys in `wrapped` into `secrets`, in the same order.
    fn unwrap_data_keys(&self, wrapped: &WrappedKeys, secrets: &mut [[u8; 32]]) -> Result<(), StoreError> {
        let wrong_key = || {
            let detail = if self.is_disk_key {
                "it is encrypted with a different key than the one in keys.disk_key_file; if you are rotating the \
                 key, set keys.previous_disk_key_file to the old key's file"
            } else {
                "it is encrypted with a disk key; set keys.disk_key_file to that key's file"
            };
            StoreError::Unusable { detail: detail.to_owned() }
        };
        for (key_index, (wrapped, secret)) in wrapped.0.iter().zip(secrets).enumerate() {
            let keys = std::iter::once(&self.wrapping_key).chain(&self.unwrapping_keys);
            let opened = keys.map(|key| unwrap_data_key(key, key_index, wrapped)).find_map(Result::transpose);
            *secret = opened.transpose()?.ok_or_else(wrong_key)?;
        }
        Ok(())
    }

    /// Encrypts (wraps) the data keys in `secrets`, so that they can be stored.
    fn wrap_data_keys(&self, secrets: &[[u8; 32]], rng: &SharedRng) -> Result<WrappedKeys, StoreError> {
        let key = build_aead_key(&self.wrapping_key)?;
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

/// Decrypts one stored data key with `key`. Returns `None` if it was encrypted with a different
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

fn derive_data_key(key: &[u8; 32], salt: &[u8; 16]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_derive_key(DATA_KEY_DERIVATION_CONTEXT);
    hasher.update(key).update(salt);
    hasher.finalize().into()
}
