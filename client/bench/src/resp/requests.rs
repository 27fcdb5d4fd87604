//! Encodes the commands that `express-session` sends through `connect-redis`, and checks their replies.

use std::borrow::Cow;
use std::ops::Range;

use rand::distr::Alphanumeric;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::reply::Reply;

/// Sojourn applies its logout rule for Express to keys with this prefix and a 32-character ID.
const KEY_PREFIX: &[u8] = b"sess:";
const KEY_BYTES: usize = KEY_PREFIX.len() + 32;
/// The default TTL of `connect-redis`, which is one day.
const TTL_S: &[u8] = b"86400";
/// The start of every value. The session number and the version replace the two runs of zeros.
const VALUE_HEADER: &[u8] = br#"{"id":"0000000000000000","views":"0000000000000000","cookie":{"originalMaxAge":86400000,"httpOnly":true,"path":"/"},"cart":""#;
const VALUE_TRAILER: &[u8] = br#""}"#;
const SESSION_NUMBER_RANGE: Range<usize> = 7..23;
const VERSION_RANGE: Range<usize> = 34..50;
/// The size of the random text from which values are cut. It exceeds a replication batch many times over, so
/// compression finds few repetitions.
const RANDOM_TEXT_BYTES: usize = 4 << 20;
const RANDOM_SEED: u64 = 1;

/// The failure reason of a `GET` that found no value.
pub(crate) const MISSING_KEY: &str = "missing key";

/// Why a request failed: the code of an error reply, or what was wrong with another reply.
pub(crate) type Failure = Cow<'static, str>;

/// A command on one session.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum SessionCommand {
    /// `GET`, which loads the session.
    Get,
    /// `SET` with `EX`, which creates or saves the session.
    Set,
    /// `EXPIRE`, which extends the TTL of an existing session.
    Expire,
    /// `DEL`, which logs an existing session out.
    Delete,
}

/// The reply that makes a request successful.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Expected {
    /// The status `OK`.
    Ok,
    /// This integer.
    Integer(i64),
    /// A complete value of this session.
    Value {
        /// The session's number.
        session: u64,
        /// The size of the value.
        bytes: usize,
    },
}

impl Expected {
    pub(super) fn check(self, reply: Reply<'_>) -> Result<(), Failure> {
        match (self, reply) {
            (Self::Ok, Reply::Status(b"OK")) => Ok(()),
            (Self::Integer(expected), Reply::Integer(actual)) if actual == expected => Ok(()),
            (Self::Value { session, bytes }, Reply::Bulk(value))
                if value.len() == bytes && value.get(SESSION_NUMBER_RANGE) == Some(&hex(session)) =>
            {
                Ok(())
            }
            (_, Reply::Error(message)) => {
                let code = message.split(|byte| *byte == b' ').next().unwrap_or_default();
                Err(String::from_utf8_lossy(code).into_owned().into())
            }
            (_, Reply::Nil) => Err(MISSING_KEY.into()),
            _ => Err("wrong reply".into()),
        }
    }
}

/// Encodes commands on numbered sessions. Every `SET` writes a different value.
pub(crate) struct SessionEncoder {
    value: Vec<u8>,
    version: u64,
    random_text: Vec<u8>,
    rng: StdRng,
}

impl SessionEncoder {
    /// Creates an encoder for JSON values of `value_bytes` bytes, or of the smallest possible size.
    pub(crate) fn new(value_bytes: usize) -> Self {
        let mut value = VALUE_HEADER.to_vec();
        value.resize(value_bytes.saturating_sub(VALUE_TRAILER.len()).max(VALUE_HEADER.len()), b' ');
        value.extend_from_slice(VALUE_TRAILER);
        let mut rng = StdRng::seed_from_u64(RANDOM_SEED);
        let random_text =
            (&mut rng).sample_iter(Alphanumeric).take(RANDOM_TEXT_BYTES + value.len()).collect();
        Self { value, version: 0, random_text, rng }
    }

    /// Returns a uniformly random number in `range`, which must not be empty.
    pub(crate) fn random_in(&mut self, range: Range<u64>) -> u64 {
        self.rng.random_range(range)
    }

    /// Appends `command` to `out`, and returns the expected reply.
    pub(crate) fn encode(&mut self, command: SessionCommand, session: u64, out: &mut Vec<u8>) -> Expected {
        let key = session_key(session);
        match command {
            SessionCommand::Get => {
                encode_command(out, &[b"GET", &key]);
                Expected::Value { session, bytes: self.value.len() }
            }
            SessionCommand::Set => {
                self.generate_value(session);
                encode_command(out, &[b"SET", &key, &self.value, b"EX", TTL_S]);
                Expected::Ok
            }
            SessionCommand::Expire => {
                encode_command(out, &[b"EXPIRE", &key, TTL_S]);
                Expected::Integer(1)
            }
            SessionCommand::Delete => {
                encode_command(out, &[b"DEL", &key]);
                Expected::Integer(1)
            }
        }
    }

    fn generate_value(&mut self, session: u64) {
        self.version += 1;
        self.value[SESSION_NUMBER_RANGE].copy_from_slice(&hex(session));
        self.value[VERSION_RANGE].copy_from_slice(&hex(self.version));
        let cart = VALUE_HEADER.len()..self.value.len() - VALUE_TRAILER.len();
        let text = &self.random_text[self.rng.random_range(0..RANDOM_TEXT_BYTES)..][..cart.len()];
        self.value[cart].copy_from_slice(text);
    }
}

/// A sequence of requests.
pub(crate) trait RequestSource {
    /// Appends the next request to `out`, and returns its expected reply. Returns `None` after the last one.
    fn encode_next(&mut self, out: &mut Vec<u8>) -> Option<Expected>;
}

/// Sends one command to uniformly random sessions, indefinitely.
pub(crate) struct RandomSessions<'a> {
    /// The encoder of the requests.
    pub(crate) encoder: &'a mut SessionEncoder,
    /// The command of every request.
    pub(crate) command: SessionCommand,
    /// The sessions to choose from.
    pub(crate) sessions: Range<u64>,
}

impl RequestSource for RandomSessions<'_> {
    fn encode_next(&mut self, out: &mut Vec<u8>) -> Option<Expected> {
        let session = self.encoder.random_in(self.sessions.clone());
        Some(self.encoder.encode(self.command, session, out))
    }
}

/// Sends one command to each session in a range.
pub(crate) struct EachSession<'a> {
    /// The encoder of the requests.
    pub(crate) encoder: &'a mut SessionEncoder,
    /// The command of every request.
    pub(crate) command: SessionCommand,
    /// The remaining sessions.
    pub(crate) sessions: Range<u64>,
}

impl RequestSource for EachSession<'_> {
    fn encode_next(&mut self, out: &mut Vec<u8>) -> Option<Expected> {
        Some(self.encoder.encode(self.command, self.sessions.next()?, out))
    }
}

/// Appends a command to `out` as an array of bulk strings.
pub(super) fn encode_command(out: &mut Vec<u8>, arguments: &[&[u8]]) {
    encode_length(out, b'*', arguments.len());
    for argument in arguments {
        encode_length(out, b'$', argument.len());
        out.extend_from_slice(argument);
        out.extend_from_slice(b"\r\n");
    }
}

fn encode_length(out: &mut Vec<u8>, kind: u8, length: usize) {
    out.push(kind);
    out.extend_from_slice(itoa::Buffer::new().format(length).as_bytes());
    out.extend_from_slice(b"\r\n");
}

fn session_key(session: u64) -> [u8; KEY_BYTES] {
    // Real IDs are random, so the ID starts with a multiplicative hash of the number.
    let scattered = session.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut key = [0; KEY_BYTES];
    let (prefix, id) = key.split_at_mut(KEY_PREFIX.len());
    prefix.copy_from_slice(KEY_PREFIX);
    id[..16].copy_from_slice(&hex(scattered));
    id[16..].copy_from_slice(&hex(session));
    key
}

fn hex(number: u64) -> [u8; 16] {
    std::array::from_fn(|index| b"0123456789abcdef"[(number >> (60 - 4 * index)) as usize & 0xf])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_distinct_json_documents_of_the_requested_size() {
        let mut encoder = SessionEncoder::new(512);
        encoder.generate_value(0xab);
        let first = encoder.value.clone();
        let json: serde_json::Value = serde_json::from_slice(&first).unwrap();
        assert_eq!(first.len(), 512);
        assert_eq!(json["id"], "00000000000000ab");
        assert_eq!(json["views"], "0000000000000001");
        encoder.generate_value(0xab);
        assert_ne!(encoder.value, first);
    }

    #[test]
    fn get_succeeds_only_with_the_whole_value_of_its_session() {
        let mut encoder = SessionEncoder::new(512);
        let expected = encoder.encode(SessionCommand::Get, 7, &mut Vec::new());
        encoder.generate_value(7);
        assert_eq!(expected.check(Reply::Bulk(&encoder.value)), Ok(()));
        assert_eq!(expected.check(Reply::Bulk(&encoder.value[..511])), Err("wrong reply".into()));
        encoder.generate_value(8);
        assert_eq!(expected.check(Reply::Bulk(&encoder.value)), Err("wrong reply".into()));
        assert_eq!(expected.check(Reply::Nil), Err("missing key".into()));
        assert_eq!(expected.check(Reply::Error(b"LOADING not ready")), Err("LOADING".into()));
    }
}
