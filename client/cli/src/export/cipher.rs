//! Encrypts the chunks of an export file, so that any modification, reordering, removal or insertion is
//! detected.
//!
//! The scheme is AES-256-GCM in the STREAM construction (Hoang, Reyhanitabar, Rogaway and Vizár, 2015). The
//! nonce consists of the chunk's index and a flag for the last chunk. Each file has its own key, which is
//! derived from the file's salt. Every chunk also authenticates the header.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

use super::error::ExportFileError;
use super::key::{ExportEncryptionKey, generate_32_random_bytes};

const ENCRYPTION_KEY_DERIVATION_CONTEXT: &[u8] = b"sojourn 2026-11 export file seal v1";
const KEY_CHECK_DERIVATION_CONTEXT: &[u8] = b"sojourn 2026-11 export file key check v1";

/// The size of the authentication tag that encryption appends to each chunk.
pub(super) const AUTH_TAG_BYTES: usize = 16;

/// Encrypts or decrypts the chunks of one export file, in order.
pub(super) struct ChunkCipher {
    file_encryption_key: LessSafeKey,
    header_hash: [u8; 32],
    next_chunk_index: u32,
}

/// Derives a fingerprint of `key` for the export file's header. The fingerprint lets a reader distinguish a
/// wrong key from a corrupt file, and does not reveal the key.
pub(super) fn derive_key_check_value(key: &ExportEncryptionKey, salt: &[u8]) -> [u8; 16] {
    let mut half = [0; 16];
    half.copy_from_slice(&derive_subkey(key, KEY_CHECK_DERIVATION_CONTEXT, salt)[..16]);
    half
}

fn derive_subkey(key: &ExportEncryptionKey, context: &[u8], salt: &[u8]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_keyed(&key.0);
    hasher.update(context).update(&[0]).update(salt);
    hasher.finalize().into()
}

impl ExportEncryptionKey {
    /// Encrypts a value that is stored outside an export file, as a salt followed by one chunk.
    pub(crate) fn encrypt_value(&self, value: Vec<u8>) -> Result<Vec<u8>, ExportFileError> {
        let salt = generate_32_random_bytes();
        Ok([&salt[..], &ChunkCipher::new(self, &salt, &[])?.encrypt(value, true)?].concat())
    }

    pub(crate) fn decrypt_value(&self, encrypted: &[u8]) -> Result<Vec<u8>, ExportFileError> {
        let (salt, chunk) = encrypted.split_first_chunk::<32>().ok_or(ExportFileError::Truncated)?;
        ChunkCipher::new(self, salt, &[])?.decrypt(chunk.to_vec(), true)
    }
}

impl ChunkCipher {
    pub(super) fn new(
        file_encryption_key: &ExportEncryptionKey,
        salt: &[u8],
        header: &[u8],
    ) -> Result<Self, ExportFileError> {
        let file_encryption_key = UnboundKey::new(
            &AES_256_GCM,
            &derive_subkey(file_encryption_key, ENCRYPTION_KEY_DERIVATION_CONTEXT, salt),
        );
        let file_encryption_key =
            LessSafeKey::new(file_encryption_key.map_err(|_| ExportFileError::WrongKey)?);
        Ok(Self { file_encryption_key, header_hash: blake3::hash(header).into(), next_chunk_index: 0 })
    }

    /// Encrypts the next chunk, and appends its authentication tag.
    pub(super) fn encrypt(&mut self, mut chunk: Vec<u8>, is_last: bool) -> Result<Vec<u8>, ExportFileError> {
        let nonce = self.next_chunk_nonce(is_last);
        let result =
            self.file_encryption_key.seal_in_place_append_tag(nonce, Aad::from(self.header_hash), &mut chunk);
        result.map_err(|_| ExportFileError::Corrupt)?;
        self.increment_chunk_index()?;
        Ok(chunk)
    }

    /// Authenticates and decrypts the next chunk.
    pub(super) fn decrypt(&mut self, mut buffer: Vec<u8>, is_last: bool) -> Result<Vec<u8>, ExportFileError> {
        // If the last chunk in the file decrypts as a non-final chunk, then it is intact and the file was
        // truncated after it. Try this on a copy, because a failed decryption clobbers the buffer.
        let is_truncated = is_last && {
            let mut copy = buffer.clone();
            self.file_encryption_key
                .open_in_place(self.next_chunk_nonce(false), Aad::from(self.header_hash), &mut copy)
                .is_ok()
        };
        let plaintext = self.file_encryption_key.open_in_place(
            self.next_chunk_nonce(is_last),
            Aad::from(self.header_hash),
            &mut buffer,
        );
        let Ok(plaintext) = plaintext else {
            return Err(if is_truncated { ExportFileError::Truncated } else { ExportFileError::Corrupt });
        };
        let length = plaintext.len();
        buffer.truncate(length);
        self.increment_chunk_index()?;
        Ok(buffer)
    }

    fn next_chunk_nonce(&self, is_last: bool) -> Nonce {
        let mut nonce = [0; NONCE_LEN];
        nonce[NONCE_LEN - 5..NONCE_LEN - 1].copy_from_slice(&self.next_chunk_index.to_be_bytes());
        nonce[NONCE_LEN - 1] = u8::from(is_last);
        Nonce::assume_unique_for_key(nonce)
    }

    fn increment_chunk_index(&mut self) -> Result<(), ExportFileError> {
        let too_long =
            ExportFileError::SizeLimitExceeded { limit_bytes: u32::MAX as usize, actual_bytes: usize::MAX };
        // The index must not wrap around, because that would reuse a nonce.
        self.next_chunk_index = self.next_chunk_index.checked_add(1).ok_or(too_long)?;
        Ok(())
    }
}
