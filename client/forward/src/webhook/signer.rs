//! Standard Webhooks signatures.

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use ring::hmac;
use sojourn_files::text;

use crate::cloud_event::CloudEvent;
use crate::error::ForwardError;

const SECRET_PREFIX: &str = "whsec_";
/// The specification's minimum.
const SECRET_BYTES_MIN: usize = 24;
const SECRETS_MAX: usize = 2;
pub(super) const SECRET_HINT: &str = "generate one with: echo \"whsec_$(openssl rand -base64 32)\"";

pub(super) struct Signer {
    file: PathBuf,
    keys: Vec<hmac::Key>,
    is_file_invalid: bool,
}

impl Signer {
    pub(super) fn load(file: &Path) -> Result<Self, ForwardError> {
        if file.to_string_lossy().starts_with(SECRET_PREFIX) && !file.exists() {
            return Err(ForwardError::Invalid("--secret-file expects a file name, not the secret".into()));
        }
        Ok(Self { file: file.to_owned(), keys: read_keys(file)?, is_file_invalid: false })
    }

    /// Keeps the previous secrets if the file is invalid, because it may be only partly written.
    pub(super) fn reload(&mut self) {
        let keys = read_keys(&self.file);
        let was_invalid = std::mem::replace(&mut self.is_file_invalid, keys.is_err());
        match keys {
            Ok(keys) => self.keys = keys,
            Err(error) if !was_invalid => tracing::warn!("keeping the previous webhook secrets: {error}"),
            Err(_) => {}
        }
    }

    /// Returns the `webhook-signature` header, with one signature for each secret.
    pub(super) fn sign(&self, event: &CloudEvent, unix_seconds: u64) -> String {
        let sign = |key| {
            let mut context = hmac::Context::with_key(key);
            context.update(format!("{}.{unix_seconds}.", event.id).as_bytes());
            context.update(&event.body);
            format!("v1,{}", STANDARD.encode(context.sign()))
        };
        self.keys.iter().map(sign).collect::<Vec<_>>().join(" ")
    }
}

fn read_keys(file: &Path) -> Result<Vec<hmac::Key>, ForwardError> {
    let text = text::read(file).map_err(|error| ForwardError::from_file_error("cannot read", file, error))?;
    let keys: Option<Vec<_>> = text.split_whitespace().map(parse_key).collect();
    keys.filter(|keys| (1..=SECRETS_MAX).contains(&keys.len())).ok_or_else(|| {
        ForwardError::Invalid(format!(
            "{}: expected one or two lines, each with {SECRET_PREFIX} and at least {SECRET_BYTES_MIN} bytes in \
             base64; {SECRET_HINT}",
            file.display()
        ))
    })
}

fn parse_key(secret: &str) -> Option<hmac::Key> {
    let bytes = STANDARD_NO_PAD.decode(secret.strip_prefix(SECRET_PREFIX)?.trim_end_matches('=')).ok()?;
    (bytes.len() >= SECRET_BYTES_MIN).then(|| hmac::Key::new(hmac::HMAC_SHA256, &bytes))
}
