//! A key that is one disk's alone, and can be replaced.
//!
//! The sealing key of each start is drawn at random and kept on the disk, wrapped with the disk's key. So a new disk
//! key needs no value written anew: the next start unwraps all with the old one and wraps them with the new one. Who
//! learns the old key and later takes the disk opens nothing.

use ring::aead::{Aad, NONCE_LEN, Nonce};
use sojourn_base::env::{Rng, SharedRng};
use zeroize::Zeroize;

use super::{StoreError, aead_key};
use crate::store::keys::WrappedKeys;

/// Binds a wrapped key to its purpose and its start.
const PURPOSE: &[u8] = b"sojourn wrapped start key v1";

/// The key of a disk, and the one that it replaces.
pub struct DiskKeys {
    /// Wraps from now on.
    pub current: [u8; 32],
    /// Still opens what it has wrapped.
    pub previous: Option<[u8; 32]>,
}

impl Drop for DiskKeys {
    fn drop(&mut self) {
        self.current.zeroize();
        self.previous.zeroize();
    }
}

impl DiskKeys {
    /// Puts each key that is wrapped in the place of its start. None is before the disk has a key of its own.
    pub(super) fn unwrap_all(
        &self,
        wrapped: &WrappedKeys,
        secrets: &mut [[u8; 32]],
    ) -> Result<(), StoreError> {
        for (start, (wrapped, secret)) in wrapped.0.iter().zip(secrets).enumerate() {
            let keys = std::iter::once(&self.current).chain(&self.previous);
            let opened = keys.map(|key| unwrap(key, start, wrapped)).find_map(Result::transpose);
            *secret = opened.transpose()?.ok_or_else(|| StoreError::Unusable {
                detail:
                    "it is encrypted with a different key than the one in keys.disk_key_file; if you are \
                     rotating the key, set keys.previous_disk_key_file to the old key's file"
                        .to_owned(),
            })?;
        }
        Ok(())
    }

    /// All keys, for the disk.
    pub(super) fn wrap_all(&self, secrets: &[[u8; 32]], rng: &SharedRng) -> Result<WrappedKeys, StoreError> {
        let key = aead_key(&self.current)?;
        let wrap = |(start, secret): (usize, &[u8; 32])| {
            let nonce: [u8; NONCE_LEN] = rng.with(|rng| rng.random());
            let mut text = *secret;
            let sealed = key.seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                associated(start),
                &mut text,
            );
            let refused = |_| StoreError::Unusable { detail: "cannot wrap an encryption key".to_owned() };
            let tag = sealed.map_err(refused)?;
            let mut wrapped = [0; 60];
            let parts = nonce.iter().chain(&text).chain(tag.as_ref());
            wrapped.iter_mut().zip(parts).for_each(|(byte, part)| *byte = *part);
            Ok(wrapped)
        };
        secrets.iter().enumerate().map(wrap).collect::<Result<_, _>>().map(WrappedKeys)
    }
}

/// None: another key has wrapped it.
fn unwrap(key: &[u8; 32], start: usize, wrapped: &[u8; 60]) -> Result<Option<[u8; 32]>, StoreError> {
    let key = aead_key(key)?;
    let (nonce, mut text) = (&wrapped[..NONCE_LEN], wrapped[NONCE_LEN..].to_vec());
    let Ok(nonce) = Nonce::try_assume_unique_for_key(nonce) else { return Ok(None) };
    let opened = key.open_in_place(nonce, associated(start), &mut text).ok();
    Ok(opened.and_then(|secret| <[u8; 32]>::try_from(&*secret).ok()))
}

fn associated(start: usize) -> Aad<Vec<u8>> {
    Aad::from([PURPOSE, &(start as u64).to_be_bytes()].concat())
}
