//! A tolerant parser for PEM text (RFC 7468).
//!
//! The rustls parser silently skips a block whose first line is indented or has a byte order mark, and its
//! errors quote the input. This parser finds the markers anywhere, and reads a block even if its line breaks
//! were changed or lost.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::InconsistentKeys;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use zeroize::Zeroizing;

const BEGIN_MARKER: &str = "-----BEGIN ";
const PEM_BOUNDARY_DASHES: &str = "-----";
/// The base64 encoding of `-----BEGIN`. It reveals a PEM file that was base64-encoded as a whole, as `kubectl
/// get secret` prints it.
const BASE64_ENCODED_BEGIN_MARKER: &str = "LS0tLS1CRUdJT";

/// The reason that PEM text cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemError {
    /// The text contains no PEM block of the expected kind. The string names that kind, such as
    /// "certificate".
    #[error("it contains no PEM {0}; if it is DER or PKCS #12, convert it to PEM with openssl")]
    MissingBlock(&'static str),
    /// The whole PEM text is base64-encoded.
    #[error("it is base64-encoded PEM; decode it with `base64 -d`")]
    WrappedInBase64,
    /// The text is UTF-16 without a byte order mark.
    #[error("it is UTF-16 without a byte order mark; save it as UTF-8")]
    Utf16WithoutBom,
    /// A block has no end marker or is not valid base64. The value is the block's number, starting at 1.
    #[error("PEM block {0} is truncated or corrupt")]
    CorruptBlock(usize),
    /// The private key is encrypted with a passphrase.
    #[error("the private key is encrypted; decrypt it with `openssl pkey -in FILE -out NEW_FILE`")]
    EncryptedKey,
    /// The certificate is in OpenSSL's `TRUSTED CERTIFICATE` format, which is not supported.
    #[error("it contains a TRUSTED CERTIFICATE; convert it with `openssl x509 -in FILE -out NEW_FILE`")]
    OpenSslTrustedCertificateFormat,
    /// The certificate chain is in the wrong order: the private key matches one of its certificates, but not
    /// the first.
    #[error(
        "the certificate chain is in the wrong order; put the leaf certificate first, followed by the \
         intermediate CAs"
    )]
    ReversedChain,
    /// The private key matches no certificate in the chain.
    #[error("the private key does not match the certificate")]
    KeyMismatch,
    /// The key or the certificate is malformed, or uses an unsupported algorithm.
    #[error(
        "the key or certificate is unsupported; use X.509 v3 with ECDSA P-256 or P-384, Ed25519, or RSA 2048 to 4096"
    )]
    UnsupportedKeyOrCertificate,
}

/// Parses all certificates in `text`, in order.
///
/// # Errors
/// Fails if `text` contains no certificate, or if a block is corrupt or unsupported.
pub fn parse_certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, PemError> {
    parse_blocks(text, "certificate", |label, der| match label {
        "CERTIFICATE" => Ok(Some(der.to_vec().into())),
        "TRUSTED CERTIFICATE" => Err(PemError::OpenSslTrustedCertificateFormat),
        _ => Ok(None),
    })
}

/// Parses all certificate revocation lists in `text`, in order.
///
/// # Errors
/// Fails if `text` contains no revocation list, or if a block is corrupt.
pub fn parse_revocation_lists(text: &str) -> Result<Vec<CertificateRevocationListDer<'static>>, PemError> {
    parse_blocks(text, "CRL", |label, der| Ok((label == "X509 CRL").then(|| der.to_vec().into())))
}

/// Parses the first private key in `text`.
///
/// # Errors
/// Fails if `text` contains no private key, if a key is encrypted, or if a block is corrupt.
pub fn parse_private_key(text: &str) -> Result<PrivateKeyDer<'static>, PemError> {
    let keys = parse_blocks(text, "private key", |label, der| match label {
        "PRIVATE KEY" => Ok(Some(PrivateKeyDer::Pkcs8(der.to_vec().into()))),
        "RSA PRIVATE KEY" => Ok(Some(PrivateKeyDer::Pkcs1(der.to_vec().into()))),
        "EC PRIVATE KEY" => Ok(Some(PrivateKeyDer::Sec1(der.to_vec().into()))),
        "ENCRYPTED PRIVATE KEY" => Err(PemError::EncryptedKey),
        _ => Ok(None),
    });
    // `parse_blocks` never returns an empty list, so this cannot panic.
    Ok(keys?.swap_remove(0))
}

/// Pairs a private key with its certificate chain.
///
/// # Errors
/// Fails if the key does not match the first certificate, or if the key or certificate is unsupported.
pub fn build_certified_key(
    chain: &[CertificateDer<'static>],
    key: &PrivateKeyDer<'_>,
) -> Result<CertifiedKey, PemError> {
    let provider = rustls::crypto::ring::default_provider();
    let pair = |chain: &[CertificateDer<'static>]| {
        CertifiedKey::from_der(chain.to_vec(), key.clone_key(), &provider)
    };
    pair(chain).map_err(|error| match error {
        _ if (1..chain.len()).any(|index| pair(&chain[index..]).is_ok()) => PemError::ReversedChain,
        rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) => PemError::KeyMismatch,
        _ => PemError::UnsupportedKeyOrCertificate,
    })
}

/// Calls `parse` with the label and DER bytes of each PEM block, and collects the values that it returns. If
/// no block yields a value, fails with an error that names the expected `kind` of block.
fn parse_blocks<T>(
    text: &str,
    kind: &'static str,
    parse: impl Fn(&str, &[u8]) -> Result<Option<T>, PemError>,
) -> Result<Vec<T>, PemError> {
    // A CA that was commented out must not become trusted.
    let is_comment = |line: &&str| line.trim_start_matches([' ', '\t', '\u{feff}']).starts_with(['#', ';']);
    let mut content = Zeroizing::new(String::with_capacity(text.len()));
    content.extend(text.split_inclusive(['\n', '\r']).filter(|line| !is_comment(line)));
    let mut items = Vec::new();
    for (number, block) in (1..).zip(content.split(BEGIN_MARKER).skip(1)) {
        let (label, rest) = block.split_once(PEM_BOUNDARY_DASHES).ok_or(PemError::CorruptBlock(number))?;
        let (body, _) = rest
            .split_once(&format!("-----END {label}{PEM_BOUNDARY_DASHES}"))
            .ok_or(PemError::CorruptBlock(number))?;
        // RFC 1421 headers mark OpenSSL's traditional encrypted keys.
        if body.contains("Proc-Type:") {
            // `parse` rejects this label only if it is looking for a private key. Other callers skip the
            // block.
            parse("ENCRYPTED PRIVATE KEY", &[])?;
            continue;
        }
        items.extend(parse(label, &decode_block_body(body).ok_or(PemError::CorruptBlock(number))?)?);
    }
    match items.is_empty() {
        false => Ok(items),
        true if content.trim_start().starts_with(BASE64_ENCODED_BEGIN_MARKER) => {
            Err(PemError::WrappedInBase64)
        }
        true if content.contains("B\0E\0G\0I\0N") => Err(PemError::Utf16WithoutBom),
        true => Err(PemError::MissingBlock(kind)),
    }
}

/// Decodes the base64 body of a PEM block. Ignores whitespace, and also the escapes `\n` and `\r`, which JSON
/// and environment variables substitute for line breaks.
fn decode_block_body(body: &str) -> Option<Zeroizing<Vec<u8>>> {
    let mut digits = Zeroizing::new(String::with_capacity(body.len()));
    digits.extend(body.split(r"\n").flat_map(|line| line.split(r"\r")).flat_map(str::split_whitespace));
    STANDARD.decode(digits.as_bytes()).ok().map(Zeroizing::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST_CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nZmly\nc3Q=\n-----END CERTIFICATE-----\n";
    const SECOND_CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----\nc2Vj\nb25k\n-----END CERTIFICATE-----\n";

    fn certificate_contents(text: &str) -> Result<Vec<String>, PemError> {
        Ok(parse_certificates(text)?.iter().map(|der| String::from_utf8_lossy(der).into_owned()).collect())
    }

    #[test]
    fn parses_every_block_of_a_reformatted_bundle() {
        let bundle = format!("{FIRST_CERTIFICATE}{SECOND_CERTIFICATE}");
        for text in [
            format!("\u{feff}{FIRST_CERTIFICATE}\u{feff}{SECOND_CERTIFICATE}"),
            format!("subject=CN=ca\n{}{SECOND_CERTIFICATE}trailing text", FIRST_CERTIFICATE.trim_end()),
            bundle.replace('\n', "\r\n"),
            bundle.replace('\n', "\r"),
            bundle.replace('\n', " \n    "),
            bundle.replace('\n', " "),
            bundle.replace('\n', ""),
            bundle.replace('\n', r"\r\n"),
        ] {
            assert_eq!(certificate_contents(&text).unwrap(), ["first", "second"], "{text}");
        }
    }

    #[test]
    fn a_block_that_is_commented_out_is_ignored() {
        let commented: String = FIRST_CERTIFICATE.lines().map(|line| format!("# {line}\n")).collect();
        assert_eq!(certificate_contents(&(commented + SECOND_CERTIFICATE)).unwrap(), ["second"]);
    }

    #[test]
    fn errors_name_the_cause() {
        assert_eq!(
            certificate_contents(&format!("{FIRST_CERTIFICATE}{}", &SECOND_CERTIFICATE[..35])),
            Err(PemError::CorruptBlock(2))
        );
        assert_eq!(
            certificate_contents(&format!("{}{SECOND_CERTIFICATE}", &FIRST_CERTIFICATE[..35])),
            Err(PemError::CorruptBlock(1))
        );
        assert_eq!(
            certificate_contents(&FIRST_CERTIFICATE.replace("Zmly", "Zm?y")),
            Err(PemError::CorruptBlock(1))
        );
        assert_eq!(certificate_contents(&STANDARD.encode(FIRST_CERTIFICATE)), Err(PemError::WrappedInBase64));
        assert_eq!(
            certificate_contents(&FIRST_CERTIFICATE.chars().flat_map(|c| [c, '\0']).collect::<String>()),
            Err(PemError::Utf16WithoutBom)
        );
        assert_eq!(
            certificate_contents(&FIRST_CERTIFICATE.replace("CERT", "TRUSTED CERT")),
            Err(PemError::OpenSslTrustedCertificateFormat)
        );
        assert_eq!(parse_private_key(FIRST_CERTIFICATE), Err(PemError::MissingBlock("private key")));
        let pkcs8 = FIRST_CERTIFICATE.replace("CERTIFICATE", "ENCRYPTED PRIVATE KEY");
        let traditional = FIRST_CERTIFICATE
            .replace("CERTIFICATE", "EC PRIVATE KEY")
            .replace("Zmly", "Proc-Type: 4,ENCRYPTED");
        for text in [pkcs8, traditional] {
            assert_eq!(parse_private_key(&text), Err(PemError::EncryptedKey));
        }
    }

    proptest::proptest! {
        #[test]
        fn fuzz_arbitrary_input_never_panics(text in "(-----|BEGIN |END |PRIVATE KEY|QUJD|\\\\n|\n|#|é){0,24}") {
            if parse_private_key(&text).is_ok() {
                proptest::prop_assert!(text.contains("-----END PRIVATE KEY-----"));
            }
        }
    }
}
