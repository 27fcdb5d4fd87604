//! Generates, parses and validates the session IDs that clients use.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest::{SHA256, digest};
use sojourn_base::env::{Rng, SharedRng};
use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::secret::{
    ROTATED_ID_SEPARATOR, SESSION_ID_SECRET_BYTES, derive_idempotent_rotation_secret,
    has_only_session_id_characters,
};

/// The number of random bytes in a generated session ID. These 256 bits encode to 43 characters.
const ID_RANDOM_BYTES: usize = 32;

/// The length of a short ID. With the separator and a short secret it has 40 characters, which is all that Django's
/// tables allow.
const SHORT_ID_CHARACTERS: usize = 23;

/// The length of the keys that Django's own engines generate.
const DJANGO_KEY_CHARACTERS: usize = 32;

/// The number of random bytes in a short rotation secret, which encode to 16 characters. Its other bytes are zero.
const SHORT_SECRET_BYTES: usize = 12;

/// The maximum length of a session ID in bytes, excluding the secret that a rotation appends.
const SESSION_ID_BYTES_MAX: usize = 256;

/// The minimum length of a session ID that the client supplies (an adopted ID), in bytes. It takes 22 base64
/// characters to encode 128 bits.
const CLIENT_SUPPLIED_ID_BYTES_MIN: usize = 22;

/// The minimum length of the idempotency key in a request to rotate a session ID, in bytes. The key must be
/// unguessable, because anyone who has both the key and the old ID can obtain the new ID.
const ROTATION_IDEMPOTENCY_KEY_BYTES_MIN: usize = 16;

/// A session ID that a client presented, split into its parts. The format is `<original ID>`, or `<original
/// ID>~<secret in base64url>` after a rotation.
#[derive(Clone, Copy)]
pub(super) struct ParsedSessionId<'a> {
    /// The ID that the session was created with, before any ID rotation. The session stays stored under this
    /// ID's hash.
    pub(super) id_at_creation: &'a str,
    /// The secret that a rotation appended to the ID, or `None` for a session's original ID.
    pub(super) rotation_secret: Option<[u8; SESSION_ID_SECRET_BYTES]>,
}

/// Generates a random session ID.
#[must_use]
pub(super) fn generate_session_id(rng: &SharedRng, is_short: bool) -> String {
    let bytes: [u8; ID_RANDOM_BYTES] = rng.with(|rng| rng.random());
    let mut id = URL_SAFE_NO_PAD.encode(bytes);
    if is_short {
        id.truncate(SHORT_ID_CHARACTERS);
    }
    id
}

/// Parses a session ID from a request. The error never contains the ID.
pub(super) fn parse_session_id(id: &str) -> Result<ParsedSessionId<'_>, Failure> {
    let Some((id_at_creation, secret)) = id.split_once(ROTATED_ID_SEPARATOR) else {
        check_id_format("session_id", id, 1)?;
        return Ok(ParsedSessionId { id_at_creation: id, rotation_secret: None });
    };
    check_id_format("session_id", id_at_creation, 1)?;
    let secret = URL_SAFE_NO_PAD.decode(secret).ok().and_then(|mut secret| {
        if secret.len() == SHORT_SECRET_BYTES {
            secret.resize(SESSION_ID_SECRET_BYTES, 0);
        }
        secret.try_into().ok()
    });
    let allowed = "an ID that the cluster returned, with 16 or 22 base64url characters after the `~`";
    let secret = secret.ok_or_else(|| Failure::invalid_field("session_id", allowed))?;
    Ok(ParsedSessionId { id_at_creation, rotation_secret: Some(secret) })
}

/// Returns the ID for a Django session key. The Python package adopts another engine's key under a short ID,
/// so that it still fits Django's tables after a renewal.
#[must_use]
pub fn django_session_id(key: &str) -> Cow<'_, str> {
    if key.len() != DJANGO_KEY_CHARACTERS
        || !key.bytes().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit())
    {
        return key.into();
    }
    let mut id = URL_SAFE_NO_PAD.encode(digest(&SHA256, key.as_bytes()));
    id.truncate(SHORT_ID_CHARACTERS);
    id.into()
}

/// Returns whether a string has the format of a session ID.
pub fn is_well_formed_session_id(id: &str) -> bool {
    parse_session_id(id).is_ok()
}

/// Builds the session ID that an ID rotation issues: `<original ID>~<secret in base64url>`.
#[must_use]
pub(super) fn format_rotated_id(original_id: &str, secret: &[u8]) -> String {
    format!("{original_id}{ROTATED_ID_SEPARATOR}{}", URL_SAFE_NO_PAD.encode(secret))
}

/// Clears the bytes that a short ID omits, and returns the others.
pub(super) fn shorten_secret(secret: &mut [u8; SESSION_ID_SECRET_BYTES]) -> &[u8] {
    secret[SHORT_SECRET_BYTES..].fill(0);
    &secret[..SHORT_SECRET_BYTES]
}

/// Generates the secret part of the new ID when a session's ID is rotated.
///
/// Without an idempotency key, the secret is random. With one, it is derived from that key and the old ID
/// (`presented_id`). A retry therefore gets the same new ID, and no node has to store that ID.
pub(super) fn generate_secret_for_rotated_id(
    key_secret: &[u8; 32],
    rng: &SharedRng,
    namespace: &str,
    presented_id: &str,
    idempotency_key: &[u8],
) -> Result<[u8; SESSION_ID_SECRET_BYTES], Failure> {
    match idempotency_key.len() {
        0 => Ok(rng.with(|rng| rng.random())),
        ROTATION_IDEMPOTENCY_KEY_BYTES_MIN.. => {
            Ok(derive_idempotent_rotation_secret(key_secret, namespace, presented_id, idempotency_key))
        }
        length => {
            let allowed = "unset, or 16 to 64 random bytes, in a request that rotates the session ID";
            Err(Failure::invalid_field("options.idempotency_key", allowed).with_metadata("actual", length))
        }
    }
}

/// Checks a session ID that the client supplied for a new session. Fails if `allowed` is `false` or the ID
/// has an invalid format.
pub(super) fn check_client_supplied_id(id: &str, allowed: bool) -> Result<(), Failure> {
    if !allowed {
        let message = "this node does not accept externally generated session IDs (api.adopted_ids_allowed); \
            leave adopted_session_id empty";
        return Err(
            Failure::new(Reason::AdoptedIdRefused, message).with_metadata("field", "adopted_session_id")
        );
    }
    check_id_format("adopted_session_id", id, CLIENT_SUPPLIED_ID_BYTES_MIN)
}

fn check_id_format(field: &str, id: &str, length_min: usize) -> Result<(), Failure> {
    if (length_min..=SESSION_ID_BYTES_MAX).contains(&id.len())
        && has_only_session_id_characters(id.as_bytes())
    {
        return Ok(());
    }
    Err(Failure::invalid_field(
        field,
        &format!(
            "{length_min} to {SESSION_ID_BYTES_MAX} visible ASCII characters other than `{ROTATED_ID_SEPARATOR}`"
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_ids_are_valid_and_distinct() {
        let rng = SharedRng::from_seed(1);
        let one = generate_session_id(&rng, false);
        let two = generate_session_id(&rng, false);
        assert_eq!(one.len(), 43);
        assert_ne!(one, two);
        assert!(parse_session_id(&one).is_ok() && check_client_supplied_id(&one, true).is_ok());
    }

    #[test]
    fn rotated_id_consists_of_first_id_and_secret() {
        let first = generate_session_id(&SharedRng::from_seed(1), false);
        let id = format_rotated_id(&first, &[0xfe; 16]);
        assert_eq!(id.len(), 66);
        let presented = parse_session_id(&id).unwrap_or_else(|_| panic!("refused"));
        assert_eq!((presented.id_at_creation, presented.rotation_secret), (first.as_str(), Some([0xfe; 16])));
        assert!(parse_session_id(&first).is_ok_and(|presented| presented.rotation_secret.is_none()));
        assert!(
            check_client_supplied_id(&id, true).is_err(),
            "an adopted ID must not look like a rotated one"
        );
    }

    #[test]
    fn rejects_malformed_ids_without_leaking_them() {
        let short = format!("first~{}", "A".repeat(21));
        let other_form = format!("first~{}B", "A".repeat(21));
        let twice = format!("first~{}~{}", "A".repeat(22), "A".repeat(22));
        let no_first = format!("~{}", "A".repeat(22));
        let rotated = [short.as_str(), &other_form, &twice, &no_first, "first~", "~"];
        let plain = ["", "with space", "tab\t", "ümlaut", &"x".repeat(257)];
        for id in plain.into_iter().chain(rotated) {
            let Err(failure) = parse_session_id(id) else { panic!("unexpectedly accepted: {id}") };
            let error = failure.into_error();
            assert_eq!(error.reason, "INVALID_FIELD");
            assert_eq!(error.metadata["field"], "session_id");
            assert!(id.len() < 2 || !format!("{error:?}").contains(id));
        }
    }

    #[test]
    fn rejects_disallowed_or_short_adopted_ids() {
        let reason = |id: &str, allowed| check_client_supplied_id(id, allowed).unwrap_err().reason();
        assert_eq!(reason(&"x".repeat(43), false), Reason::AdoptedIdRefused);
        assert_eq!(reason("short", true), Reason::InvalidField);
    }
}
