//! The export file format. Numbers after a colon are field sizes in bytes, and integers are big-endian.
//!
//! ```text
//! file       = "SOJOURN-EXPORT" version:2 length:4 FileHeader { length:4 ciphertext }
//! ciphertext = an encrypted ExportChunk; the last one is empty
//! ```

use std::io::{Read, Write};

use prost::Message;
use sojourn_client::export_types::{ExportChunk, FileHeader};

use super::cipher::{AUTH_TAG_BYTES, ChunkCipher, derive_key_check_value};
use super::error::ExportFileError;
use super::key::{ExportEncryptionKey, generate_32_random_bytes};

const MAGIC: &[u8; 14] = b"SOJOURN-EXPORT";
const FORMAT_VERSION: u16 = 1;

/// The maximum size of the encoded header, in bytes.
const HEADER_BYTES_MAX: usize = 4 * 1024;

/// The maximum size of an encrypted chunk, in bytes. It is well above the size of any chunk that a node
/// sends.
const CHUNK_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Writes an export file, one chunk at a time.
pub(crate) struct ExportWriter<W> {
    writer: W,
    cipher: ChunkCipher,
}

impl<W: Write> ExportWriter<W> {
    /// Starts an export file by writing its header. Fills in the `salt` and `key_check` fields of `header`.
    pub(crate) fn new(
        mut writer: W,
        key: &ExportEncryptionKey,
        mut header: FileHeader,
    ) -> Result<Self, ExportFileError> {
        let salt = generate_32_random_bytes();
        header.salt = bytes::Bytes::copy_from_slice(&salt);
        header.key_check = bytes::Bytes::copy_from_slice(&derive_key_check_value(key, &salt));
        let encoded = header.encode_to_vec();
        let mut head = MAGIC.to_vec();
        head.extend(FORMAT_VERSION.to_be_bytes());
        head.extend(encode_length_prefix(encoded.len(), HEADER_BYTES_MAX)?);
        head.extend(encoded);
        writer.write_all(&head)?;
        Ok(Self { writer, cipher: ChunkCipher::new(key, &salt, &head)? })
    }

    /// Encrypts a chunk and appends it to the file.
    pub(crate) fn write_chunk(&mut self, chunk: &ExportChunk) -> Result<(), ExportFileError> {
        self.encrypt_and_write_chunk(chunk.encode_to_vec(), false)
    }

    /// Writes the empty final chunk that marks the file as complete, and returns the flushed writer.
    pub(crate) fn finish(mut self) -> Result<W, ExportFileError> {
        self.encrypt_and_write_chunk(Vec::new(), true)?;
        self.writer.flush()?;
        Ok(self.writer)
    }

    fn encrypt_and_write_chunk(&mut self, chunk: Vec<u8>, is_last: bool) -> Result<(), ExportFileError> {
        let ciphertext = self.cipher.encrypt(chunk, is_last)?;
        self.writer.write_all(&encode_length_prefix(ciphertext.len(), CHUNK_BYTES_MAX)?)?;
        Ok(self.writer.write_all(&ciphertext)?)
    }
}

/// Reads and authenticates an export file, one chunk at a time.
pub(crate) struct ExportReader<R> {
    input: R,
    cipher: ChunkCipher,
    pub(crate) header: FileHeader,
    /// The length of the next encrypted chunk in bytes, or `None` at the end of the input.
    next_chunk_len: Option<usize>,
}

impl<R: Read> ExportReader<R> {
    /// Reads the header of an export file. Fails if the format version is unsupported, or if the file was not
    /// encrypted with `key`.
    pub(crate) fn new(mut input: R, key: &ExportEncryptionKey) -> Result<Self, ExportFileError> {
        let mut head = vec![0; MAGIC.len() + 2];
        input.read_exact(&mut head).map_err(|error| map_eof_to_not_an_export_error(error.into()))?;
        let (magic, version) = head.split_at(MAGIC.len());
        if magic != MAGIC {
            return Err(ExportFileError::NotAnExport);
        }
        let file_version = version.iter().fold(0, |number, byte| number << 8 | u16::from(*byte));
        if file_version != FORMAT_VERSION {
            return Err(ExportFileError::UnsupportedVersion {
                file_version,
                supported_version: FORMAT_VERSION,
            });
        }
        let bytes = read_length_prefix(&mut input, HEADER_BYTES_MAX)?.ok_or(ExportFileError::Truncated)?;
        let encoded = read_exact_bytes(&mut input, bytes)?;
        // Rebuild the exact bytes that the writer hashed, because every chunk authenticates them.
        head.extend(encode_length_prefix(bytes, HEADER_BYTES_MAX)?);
        head.extend(&encoded);
        let header = FileHeader::decode(&encoded[..]).map_err(|_| ExportFileError::Corrupt)?;
        if header.key_check[..] != derive_key_check_value(key, &header.salt) {
            return Err(ExportFileError::WrongKey);
        }
        let cipher = ChunkCipher::new(key, &header.salt, &head)?;
        let next_chunk_len = read_length_prefix(&mut input, CHUNK_BYTES_MAX)?;
        Ok(Self { input, cipher, header, next_chunk_len })
    }

    /// Reads and decrypts the next chunk. Returns `None` after reading the empty final chunk, which proves
    /// that the file is not truncated.
    pub(crate) fn next_chunk(&mut self) -> Result<Option<ExportChunk>, ExportFileError> {
        let bytes = self.next_chunk_len.ok_or(ExportFileError::Truncated)?;
        if bytes < AUTH_TAG_BYTES {
            return Err(ExportFileError::Corrupt);
        }
        let ciphertext = read_exact_bytes(&mut self.input, bytes)?;
        // Read ahead, because the nonce depends on whether this chunk is the last one.
        self.next_chunk_len = read_length_prefix(&mut self.input, CHUNK_BYTES_MAX)?;
        let is_last = self.next_chunk_len.is_none();
        let chunk = self.cipher.decrypt(ciphertext, is_last)?;
        if is_last {
            return if chunk.is_empty() { Ok(None) } else { Err(ExportFileError::Corrupt) };
        }
        ExportChunk::decode(&chunk[..]).map(Some).map_err(|_| ExportFileError::Corrupt)
    }
}

fn encode_length_prefix(bytes: usize, limit_bytes: usize) -> Result<[u8; 4], ExportFileError> {
    let length = u32::try_from(bytes).ok().filter(|_| bytes <= limit_bytes);
    length
        .map(u32::to_be_bytes)
        .ok_or(ExportFileError::SizeLimitExceeded { limit_bytes, actual_bytes: bytes })
}

/// Reads a 4-byte length prefix, and fails if the length exceeds `limit_bytes`. Returns `None` at the end of
/// the file.
fn read_length_prefix(input: &mut impl Read, limit_bytes: usize) -> Result<Option<usize>, ExportFileError> {
    let mut bytes = Vec::with_capacity(4);
    input.by_ref().take(4).read_to_end(&mut bytes)?;
    match <[u8; 4]>::try_from(bytes) {
        Ok(length) => {
            let actual_bytes = u32::from_be_bytes(length) as usize;
            if actual_bytes > limit_bytes {
                Err(ExportFileError::SizeLimitExceeded { limit_bytes, actual_bytes })
            } else {
                Ok(Some(actual_bytes))
            }
        }
        Err(partial) if partial.is_empty() => Ok(None),
        Err(_) => Err(ExportFileError::Truncated),
    }
}

fn read_exact_bytes(input: &mut impl Read, bytes: usize) -> Result<Vec<u8>, ExportFileError> {
    let mut read = vec![0; bytes];
    input.read_exact(&mut read).map_err(|error| match error.kind() {
        std::io::ErrorKind::UnexpectedEof => ExportFileError::Truncated,
        _ => error.into(),
    })?;
    Ok(read)
}

fn map_eof_to_not_an_export_error(error: ExportFileError) -> ExportFileError {
    match error {
        ExportFileError::Io(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
            ExportFileError::NotAnExport
        }
        error => error,
    }
}
