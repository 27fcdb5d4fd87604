//! Reads text files in UTF-8, or in UTF-16 with a byte order mark (BOM).

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use zeroize::Zeroizing;

/// The size of the largest file that can be read, in bytes. It is enough for a certificate revocation list
/// with a million entries.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// Reads a file as text, and strips its byte order mark.
///
/// # Errors
/// Fails if the file is unreadable, too large, or not text.
pub fn read(path: &Path) -> io::Result<Zeroizing<String>> {
    decode_text(&read_bytes(path)?)
}

/// Reads a PEM file as text. Invalid UTF-8 is tolerated, because some tools write comments between the PEM
/// blocks in other encodings.
///
/// # Errors
/// Fails if the file is unreadable or too large.
pub fn read_pem(path: &Path) -> io::Result<Zeroizing<String>> {
    let bytes = read_bytes(path)?;
    Ok(decode_text(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned().into()))
}

/// Formats a path for an error message. Hides the path if it looks like a secret that was pasted instead of a
/// file name.
#[must_use]
pub fn display_path(path: &Path) -> String {
    let text = path.display().to_string();
    let is_hex_key = text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_hex_key || text.contains("-----BEGIN") { "(a key instead of a file name)".to_owned() } else { text }
}

fn read_bytes(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    let file = File::open(path)?;
    // Allocate the full size up front, because a reallocation would leave copies of a secret in freed memory.
    let mut bytes =
        Zeroizing::new(Vec::with_capacity(file.metadata()?.len().min(FILE_BYTES_MAX) as usize + 1));
    if file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        return Err(invalid_data_error(format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20)));
    }
    Ok(bytes)
}

fn decode_text(bytes: &[u8]) -> io::Result<Zeroizing<String>> {
    let text = match bytes {
        [0xFF, 0xFE, units @ ..] => decode_utf16(units, u16::from_le_bytes)?,
        [0xFE, 0xFF, units @ ..] => decode_utf16(units, u16::from_be_bytes)?,
        [0xEF, 0xBB, 0xBF, bytes @ ..] | bytes => decode_utf8(bytes)?,
    };
    if text.contains('\0') {
        return Err(invalid_data_error(
            "it is binary, or UTF-16 without a byte order mark; save it as UTF-8",
        ));
    }
    Ok(text)
}

fn decode_utf8(bytes: &[u8]) -> io::Result<Zeroizing<String>> {
    str::from_utf8(bytes).map(|text| text.to_owned().into()).map_err(|error| {
        let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
        invalid_data_error(format!("line {line} is not valid UTF-8; save the file as UTF-8"))
    })
}

fn decode_utf16(bytes: &[u8], to_unit: fn([u8; 2]) -> u16) -> io::Result<Zeroizing<String>> {
    let (units, rest) = bytes.as_chunks();
    let text: Result<String, _> = char::decode_utf16(units.iter().copied().map(to_unit)).collect();
    let text = text.ok().filter(|_| rest.is_empty());
    text.map(Zeroizing::new).ok_or_else(|| invalid_data_error("it is not valid UTF-16; save it as UTF-8"))
}

fn invalid_data_error(message: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, message.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "pässword 🔑\r\n";

    #[test]
    fn every_unicode_encoding_with_a_bom_gives_the_same_text() {
        let marked = format!("\u{feff}{TEXT}");
        let utf16 =
            |to_bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(to_bytes).collect::<Vec<_>>();
        for bytes in [TEXT.into(), marked.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(*decode_text(&bytes).unwrap(), TEXT);
        }
    }

    #[test]
    fn other_encodings_are_rejected_with_the_cause() {
        for (bytes, cause) in [
            (&b"a\np\xe4ss"[..], "line 2 is not valid UTF-8"),
            (b"p\0a\0", "UTF-16 without a byte order mark"),
            (b"\xff\xfep\0a", "not valid UTF-16"),
            (b"\xff\xfe\0\0p\0\0\0", "binary"),
        ] {
            let error = decode_text(bytes).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn a_key_in_place_of_a_path_is_hidden() {
        for secret in ["5a".repeat(32), "-----BEGIN PRIVATE KEY-----\nMIG".to_owned()] {
            assert_eq!(display_path(Path::new(&secret)), "(a key instead of a file name)");
        }
        assert_eq!(display_path(Path::new("/etc/node.key")), "/etc/node.key");
    }
}
