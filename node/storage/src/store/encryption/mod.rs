//! Encryption at rest, which encrypts values with AES-256-GCM before they reach the disk.
//!
//! An encrypted value consists of a format byte, a key index (4 bytes), a counter (8 bytes), the ciphertext
//! and a tag (16 bytes). The key index and the counter form the nonce.
//!
//! Every startup adds a data key (see `data_keys`), which is synced before the first encryption. A nonce is therefore
//! never reused with the same key, even after a crash, or on a cloned or restored disk.
//!
//! The format, tree and key are authenticated together with the value. A value that was modified or moved to
//! another key fails to decrypt.

mod data_keys;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use smallvec::SmallVec;
use sojourn_base::env::SharedRng;

use super::space::DiskSpace;
use super::{Batch, BatchParts, KeyValuePair, PurgeProgress, Store, StoreError, Tree};
pub use data_keys::{DiskKeys, StoreKeys};

const CIPHERTEXT_FORMAT_VERSION: u8 = 1;
const CIPHERTEXT_HEADER_BYTES: usize = 1 + NONCE_LEN;
pub(crate) const ENCRYPTION_OVERHEAD_BYTES: usize = CIPHERTEXT_HEADER_BYTES + ring::aead::MAX_TAG_LEN;

/// A store wrapper that encrypts all values except those in [`Tree::Meta`]. The keys under which values are
/// stored are not encrypted.
pub struct EncryptedStore {
    inner: Arc<dyn Store>,
    /// The encryption keys for values, oldest first. The last one encrypts new values.
    data_keys: RwLock<Vec<LessSafeKey>>,
    nonce_counter: AtomicU64,
}

impl EncryptedStore {
    /// Wraps `inner` in a store that encrypts everything written to it.
    ///
    /// `key` is the master key: it must be secret, and the same each time the store is opened. The encryption
    /// key is derived from it and a random salt.
    ///
    /// # Errors
    /// Fails if the disk fails, or if the store is also protected by a rotatable per-node key. Use
    /// `open_with_disk_keys` for such a store.
    pub fn open(inner: Arc<dyn Store>, key: &[u8; 32], rng: &SharedRng) -> Result<Self, StoreError> {
        Self::open_with_disk_keys(inner, key, None, rng)
    }

    /// Opens the store like [`Self::open`], with an optional disk key: a per-node encryption key that can be
    /// rotated.
    ///
    /// If `disk_keys` is set, all new values are protected by the disk key. The `key` parameter is then used
    /// only to read values that were written without a disk key.
    ///
    /// # Errors
    /// Fails if the store is encrypted with a different disk key, or if the disk fails.
    pub fn open_with_disk_keys(
        inner: Arc<dyn Store>,
        key: &[u8; 32],
        disk_keys: Option<&DiskKeys>,
        rng: &SharedRng,
    ) -> Result<Self, StoreError> {
        let keys = StoreKeys {
            first_cluster_key: *key,
            wrapping_key: disk_keys.map_or(*key, |keys| keys.current),
            unwrapping_keys: disk_keys.and_then(|keys| keys.previous).into_iter().collect(),
            is_disk_key: disk_keys.is_some(),
            revision: 0,
        };
        Self::open_with_keys(inner, &keys, rng)
    }

    /// Unstable. Opens the store like [`Self::open_with_disk_keys`], with keys that may have been rotated.
    ///
    /// # Errors
    /// Also fails if the cluster key file is older than the last one that the store was used with.
    #[doc(hidden)]
    pub fn open_with_keys(
        inner: Arc<dyn Store>,
        keys: &StoreKeys,
        rng: &SharedRng,
    ) -> Result<Self, StoreError> {
        let store = Self { inner, data_keys: RwLock::default(), nonce_counter: AtomicU64::new(0) };
        store.rotate_keys(keys, rng)?;
        Ok(store)
    }

    /// Derives a key that is unique to one store from the cluster key and the store's ID. The result can be
    /// passed to [`Self::open`].
    #[must_use]
    pub fn derive_store_key(cluster_key: &[u8; 32], store_id: &[u8; 16]) -> [u8; 32] {
        let mut hasher = blake3::Hasher::new_derive_key("sojourn 2026-11 key at rest v1");
        hasher.update(cluster_key).update(store_id);
        hasher.finalize().into()
    }

    fn encrypt_batch(&self, mut batch: Batch) -> Result<Batch, StoreError> {
        for (tree, key, value) in &mut batch.changes {
            if let Some(value) = value.as_mut().filter(|_| *tree != Tree::Meta) {
                self.encrypt_in_place(*tree, key, value)?;
            }
        }
        Ok(batch)
    }

    /// Encrypts `value` in place, which avoids a second buffer for large log blocks.
    fn encrypt_in_place(&self, tree: Tree, key: &[u8], value: &mut Vec<u8>) -> Result<(), StoreError> {
        let encryption_error = || StoreError::Unusable { detail: "cannot encrypt a value".to_owned() };
        let data_keys = self.data_keys.read();
        let (sealing_key, older_keys) = data_keys.split_last().ok_or_else(encryption_error)?;
        let key_index = u32::try_from(older_keys.len()).map_err(|_| encryption_error())?;
        let nonce = build_nonce(key_index, self.nonce_counter.fetch_add(1, Ordering::Relaxed));
        value.reserve_exact(ENCRYPTION_OVERHEAD_BYTES);
        value.splice(..0, [CIPHERTEXT_FORMAT_VERSION].into_iter().chain(nonce));
        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = sealing_key.seal_in_place_separate_tag(
            nonce,
            associated_data(tree, key),
            &mut value[CIPHERTEXT_HEADER_BYTES..],
        );
        value.extend_from_slice(tag.map_err(|_| encryption_error())?.as_ref());
        Ok(())
    }

    fn decrypt_value(&self, tree: Tree, key: &[u8], mut encrypted: Vec<u8>) -> Result<Vec<u8>, StoreError> {
        if tree == Tree::Meta {
            return Ok(encrypted);
        }
        let (header, text) = encrypted
            .split_first_chunk_mut::<CIPHERTEXT_HEADER_BYTES>()
            .ok_or_else(|| decryption_error(tree, "it is too short"))?;
        let [CIPHERTEXT_FORMAT_VERSION, nonce @ ..] = *header else {
            return Err(decryption_error(tree, "unknown format"));
        };
        let [a, b, c, d, ..] = nonce;
        let key_index = u32::from_be_bytes([a, b, c, d]) as usize;
        let data_keys = self.data_keys.read();
        let opening_key =
            data_keys.get(key_index).ok_or_else(|| decryption_error(tree, "unknown encryption key"))?;
        let nonce = Nonce::assume_unique_for_key(nonce);
        let opened = opening_key.open_in_place(nonce, associated_data(tree, key), text);
        // Copy into a buffer of the exact size, because records stay in memory for a long time.
        Ok(opened.map_err(|_| decryption_error(tree, "authentication failed during decryption"))?.to_vec())
    }

    fn decrypt_entry(&self, tree: Tree, (key, encrypted): KeyValuePair) -> Result<KeyValuePair, StoreError> {
        let value = self.decrypt_value(tree, &key, encrypted)?;
        Ok((key, value))
    }
}

impl Store for EncryptedStore {
    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.inner.get(tree, key)?.map(|sealed| self.decrypt_value(tree, key, sealed)).transpose()
    }

    fn apply(&self, batch: Batch) -> Result<(), StoreError> {
        self.apply_with_progress(batch, &|_| ())
    }

    fn apply_with_progress(&self, batch: Batch, on_progress: &dyn Fn(usize)) -> Result<(), StoreError> {
        self.inner.apply_with_progress(self.encrypt_batch(batch)?, on_progress)
    }

    fn apply_in_parts(&self, parts: BatchParts<'_>, on_readable: &mut dyn FnMut()) -> Result<(), StoreError> {
        self.inner.apply_in_parts(&mut parts.map(|part| self.encrypt_batch(part?)), on_readable)
    }

    fn scan(
        &self,
        tree: Tree,
        from: &[u8],
        to: &[u8],
        items_max: usize,
    ) -> Result<Vec<KeyValuePair>, StoreError> {
        let entries = self.inner.scan(tree, from, to, items_max)?;
        entries.into_iter().map(|entry| self.decrypt_entry(tree, entry)).collect()
    }

    fn last_before(&self, tree: Tree, to: &[u8]) -> Result<Option<KeyValuePair>, StoreError> {
        self.inner.last_before(tree, to)?.map(|entry| self.decrypt_entry(tree, entry)).transpose()
    }

    fn sync(&self) -> Result<(), StoreError> {
        self.inner.sync()
    }

    fn sync_log(&self) -> Result<(), StoreError> {
        self.inner.sync_log()
    }

    fn disk_bytes(&self) -> Result<u64, StoreError> {
        self.inner.disk_bytes()
    }

    fn space(&self) -> Result<Option<DiskSpace>, StoreError> {
        self.inner.space()
    }

    fn free_bytes(&self) -> Result<Option<u64>, StoreError> {
        self.inner.free_bytes()
    }

    fn compactions(&self) -> u64 {
        self.inner.compactions()
    }

    fn check_health(&self) -> Result<(), StoreError> {
        self.inner.check_health()
    }

    fn required_log_blocks(&self) -> std::ops::Range<u64> {
        self.inner.required_log_blocks()
    }

    fn release_log_blocks_before(&self, block: u64) -> Result<(), StoreError> {
        self.inner.release_log_blocks_before(block)
    }

    fn purge_log(&self) -> Result<(), StoreError> {
        self.inner.purge_log()
    }

    fn purge_position(&self) -> Result<u64, StoreError> {
        self.inner.purge_position()
    }

    fn purge_before(&self, position: u64) -> Result<PurgeProgress, StoreError> {
        self.inner.purge_before(position)
    }

    fn corrupt_database_count(&self) -> Result<u64, StoreError> {
        self.inner.corrupt_database_count()
    }

    fn rotate_keys(&self, keys: &StoreKeys, rng: &SharedRng) -> Result<(), StoreError> {
        let secrets = keys.add_data_key(&*self.inner, rng)?;
        *self.data_keys.write() = secrets.iter().map(build_aead_key).collect::<Result<_, _>>()?;
        Ok(())
    }
}

fn build_aead_key(secret: &[u8; 32]) -> Result<LessSafeKey, StoreError> {
    let invalid_key_error = |_| StoreError::Unusable { detail: "invalid at-rest encryption key".to_owned() };
    Ok(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, secret).map_err(invalid_key_error)?))
}

fn build_nonce(key_index: u32, counter: u64) -> [u8; NONCE_LEN] {
    let mut nonce = [0; NONCE_LEN];
    let (high, low) = nonce.split_at_mut(4);
    high.copy_from_slice(&key_index.to_be_bytes());
    low.copy_from_slice(&counter.to_be_bytes());
    nonce
}

fn associated_data(tree: Tree, key: &[u8]) -> Aad<SmallVec<[u8; 24]>> {
    let mut data = SmallVec::from_slice(&[CIPHERTEXT_FORMAT_VERSION, tree as u8]);
    data.extend_from_slice(key);
    Aad::from(data)
}

fn decryption_error(tree: Tree, detail: &str) -> StoreError {
    StoreError::Corrupt {
        place: format!("an encrypted value in the tree {tree:?}"),
        detail: detail.to_owned(),
    }
}

#[cfg(test)]
mod tests;
