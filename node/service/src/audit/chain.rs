//! PURE. Lines of JSON, each sealed together with the seal of the line before.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

/// The last field of a line.
const SEAL: &str = ",\"seal\":\"";
/// Hexadecimal digits of a seal.
const SEAL_DIGITS: usize = 64;
/// How every line starts.
const START: &str = "{\"number\":";
/// Lines of format 1 have no such field. Their files cannot prove their first line, and may contain torn lines.
const FORMAT: u32 = 2;

/// What is told of one call.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Entry {
    /// When it was answered, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The name in the client's certificate, or of the Redis user; empty: a node, or this process.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub client: String,
    /// The gRPC method.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub method: String,
    /// The namespace.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// The session's key, as in the change feed: of no use as an id.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub session: String,
    /// Somebody logged in by it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub login: bool,
    /// `OK`, or why it was refused or has failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub outcome: String,
    /// So many lines are missing before this one.
    #[serde(skip_serializing_if = "is_none")]
    pub lost: u64,
    /// Denied requests before this line that have no line of their own, because their clients sent too many.
    #[serde(skip_serializing_if = "is_none")]
    pub omitted_denials: u64,
}

fn is_none(lost: &u64) -> bool {
    *lost == 0
}

/// An entry with its place.
#[derive(Serialize)]
struct Line<'a> {
    number: u64,
    node: &'a str,
    format: u32,
    #[serde(flatten)]
    entry: &'a Entry,
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<&'a str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    after_format_1: bool,
}

/// A line as it was read. Nothing in it can be believed before its seal is checked.
#[derive(Deserialize)]
pub(super) struct SealedLine<'a> {
    pub(super) number: u64,
    format: Option<u32>,
    /// The first line of a file repeats the seal before it, so that it can be verified after older files are gone.
    previous: Option<&'a str>,
    /// Vouches that what precedes this line was written in format 1. Otherwise anyone could claim that.
    #[serde(default)]
    pub(super) after_format_1: bool,
    #[serde(skip)]
    text: &'a str,
    #[serde(skip)]
    seal: &'a str,
}

impl<'a> SealedLine<'a> {
    /// `line` is without its line break.
    pub(super) fn parse(line: &'a [u8]) -> Option<Self> {
        let line = str::from_utf8(line).ok()?;
        let (text, rest) = line.rsplit_once(SEAL)?;
        let seal = rest.strip_suffix("\"}")?;
        let is_seal = seal.len() == SEAL_DIGITS && seal.bytes().all(|digit| digit.is_ascii_hexdigit());
        is_seal.then_some(Self { text, seal, ..serde_json::from_str(line).ok()? })
    }

    pub(super) fn is_format_1(&self) -> bool {
        self.format.is_none()
    }
}

/// Whether this can be what a crash has left of a line. After a power failure, zeros may replace the missing part.
pub(super) fn is_torn(line: &[u8]) -> bool {
    let line = String::from_utf8_lossy(line);
    let line = line.trim_end_matches('\0');
    let is_unfinished =
        || serde_json::from_str::<serde::de::IgnoredAny>(line).is_err_and(|error| error.is_eof());
    START.starts_with(line) || line.starts_with(START) && is_unfinished()
}

/// The end of the log so far.
#[derive(Clone)]
pub(super) struct Chain {
    key: [u8; 32],
    node: String,
    pub(super) number: u64,
    seal: String,
    pub(super) ends_in_format_1: bool,
}

impl Chain {
    /// That of an empty log.
    pub(super) fn new(key: [u8; 32], node: &str) -> Self {
        Self { key, node: node.to_owned(), number: 0, seal: String::new(), ends_in_format_1: false }
    }

    /// The next line, including its line break.
    pub(super) fn line(&mut self, entry: &Entry, starts_file: bool) -> String {
        self.number += 1;
        let line = Line {
            number: self.number,
            node: &self.node,
            format: FORMAT,
            entry,
            previous: (starts_file && self.number > 1).then_some(&self.seal),
            after_format_1: std::mem::take(&mut self.ends_in_format_1),
        };
        let mut text = serde_json::to_string(&line).unwrap_or_default();
        // Its last brace comes after the seal.
        text.pop();
        self.seal = self.seal_of(&text);
        let _ = writeln!(text, "{SEAL}{}\"}}", self.seal);
        text
    }

    fn seal_of(&self, text: &str) -> String {
        let mut hasher = blake3::Hasher::new_keyed(&self.key);
        hasher.update(self.seal.as_bytes()).update(text.as_bytes()).finalize().to_hex().to_string()
    }

    /// Continues with the oldest line that is left. Returns whether that line is authentic.
    pub(super) fn begin(&mut self, line: &SealedLine<'_>) -> bool {
        if let Some(previous) = line.previous {
            previous.clone_into(&mut self.seal);
            self.number = line.number.saturating_sub(1);
        }
        self.follow(line)
    }

    /// Continues with the next line. Returns whether it is the one that was written here.
    pub(super) fn follow(&mut self, line: &SealedLine<'_>) -> bool {
        let follows = self.number.checked_add(1) == Some(line.number) && self.seal_of(line.text) == line.seal;
        self.resume(line);
        follows
    }

    /// Continues after a line without checking it.
    pub(super) fn resume(&mut self, line: &SealedLine<'_>) {
        line.seal.clone_into(&mut self.seal);
        self.number = line.number;
        self.ends_in_format_1 = line.is_format_1();
    }
}
