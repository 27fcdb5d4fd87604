//! The audit log's hash chain. Each JSON line ends with a MAC (a keyed hash) of the line and the previous
//! line's MAC, in a field named `seal`.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

use super::record::AuditRecord;

/// The JSON text that starts the last field of each audit log line. The field, named `seal`, contains the MAC
/// that links the line to the previous line.
const MAC_FIELD_JSON_PREFIX: &str = ",\"seal\":\"";
/// The length of an audit log line's MAC (keyed hash), in hexadecimal digits.
const LINE_MAC_HEX_DIGITS: usize = 64;
/// The text with which every audit log line starts.
const LINE_PREFIX: &str = "{\"number\":";
/// The format version of newly written audit log lines.
///
/// Lines in the older format 1 have no `format` field. In that format, the first line of a rotated log cannot
/// be verified, and files may contain lines that a crash left incomplete.
const FORMAT_VERSION: u32 = 2;

/// The JSON form of an audit log line before its MAC (keyed hash) is appended: the entry, and its position in
/// the hash chain.
#[derive(Serialize)]
struct UnsignedAuditLine<'a> {
    #[serde(rename = "number")]
    line_number: u64,
    node: &'a str,
    #[serde(rename = "format")]
    format_version: u32,
    #[serde(flatten)]
    entry: &'a AuditRecord,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "previous")]
    previous_line_mac: Option<&'a str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "after_format_1")]
    follows_format_v1_lines: bool,
}

/// A line that was parsed from the audit log. Its fields cannot be trusted until its MAC (keyed hash) has
/// been verified.
#[derive(Deserialize)]
pub(super) struct ParsedLine<'a> {
    #[serde(rename = "number")]
    pub(super) line_number: u64,
    #[serde(rename = "format")]
    format_version: Option<u32>,
    /// The previous line's keyed hash. The first line of each file includes it, so that the file can be
    /// verified after older files are deleted.
    #[serde(rename = "previous")]
    previous_line_mac: Option<&'a str>,
    /// Whether the lines before this one use the legacy log format (version 1), which is verified less
    /// strictly. The line's MAC covers this flag, so an attacker cannot set it to hide edits.
    #[serde(default)]
    #[serde(rename = "after_format_1")]
    pub(super) follows_format_v1_lines: bool,
    /// The text that the line's keyed hash authenticates: everything before the `seal` field.
    #[serde(skip)]
    authenticated_text: &'a str,
    #[serde(skip)]
    mac: &'a str,
}

impl<'a> ParsedLine<'a> {
    /// Parses an audit log line, given without its line break. Returns `None` unless the line is valid JSON
    /// whose last field, `seal`, contains a well-formed MAC.
    pub(super) fn parse(line: &'a [u8]) -> Option<Self> {
        let line = str::from_utf8(line).ok()?;
        let (authenticated_text, rest) = line.rsplit_once(MAC_FIELD_JSON_PREFIX)?;
        let mac = rest.strip_suffix("\"}")?;
        let is_well_formed_mac =
            mac.len() == LINE_MAC_HEX_DIGITS && mac.bytes().all(|digit| digit.is_ascii_hexdigit());
        is_well_formed_mac.then_some(Self { authenticated_text, mac, ..serde_json::from_str(line).ok()? })
    }

    pub(super) fn has_format_v1(&self) -> bool {
        self.format_version.is_none()
    }
}

/// Returns whether `line` could be an audit log line that a crash left incomplete. Trailing zero bytes are
/// ignored, because unwritten data may read as zeros after a power failure.
pub(super) fn is_torn_line(line: &[u8]) -> bool {
    let line = String::from_utf8_lossy(line);
    let line = line.trim_end_matches('\0');
    let is_unfinished =
        || serde_json::from_str::<serde::de::IgnoredAny>(line).is_err_and(|error| error.is_eof());
    LINE_PREFIX.starts_with(line) || line.starts_with(LINE_PREFIX) && is_unfinished()
}

/// The state of the audit log's hash chain: the number and keyed hash of the last line.
#[derive(Clone)]
pub(super) struct HashChain {
    pub(super) hash_key: [u8; 32],
    node_name: String,
    pub(super) last_line_number: u64,
    last_line_mac: String,
    pub(super) last_line_has_format_v1: bool,
}

impl HashChain {
    /// Creates the chain for an empty log.
    pub(super) fn new(hash_key: [u8; 32], node: &str) -> Self {
        Self {
            hash_key,
            node_name: node.to_owned(),
            last_line_number: 0,
            last_line_mac: String::new(),
            last_line_has_format_v1: false,
        }
    }

    /// Formats `entry` as the next audit log line, including its MAC and line break, and makes that line the
    /// end of the hash chain. Set `starts_file` for a file's first line, which must also include the previous
    /// line's MAC.
    pub(super) fn append_line(&mut self, entry: &AuditRecord, starts_file: bool) -> String {
        self.last_line_number += 1;
        let line = UnsignedAuditLine {
            line_number: self.last_line_number,
            node: &self.node_name,
            format_version: FORMAT_VERSION,
            entry,
            previous_line_mac: (starts_file && self.last_line_number > 1).then_some(&self.last_line_mac),
            follows_format_v1_lines: std::mem::take(&mut self.last_line_has_format_v1),
        };
        let mut text = serde_json::to_string(&line).unwrap_or_default();
        // Remove the closing brace, which is added back after the MAC.
        text.pop();
        self.last_line_mac = self.compute_line_mac(&text);
        let _ = writeln!(text, "{MAC_FIELD_JSON_PREFIX}{}\"}}", self.last_line_mac);
        text
    }

    fn compute_line_mac(&self, text: &str) -> String {
        let mut hasher = blake3::Hasher::new_keyed(&self.hash_key);
        hasher.update(self.last_line_mac.as_bytes()).update(text.as_bytes()).finalize().to_hex().to_string()
    }

    /// Starts verifying the hash chain at `line`, the oldest line that remains in the audit log. Returns
    /// whether the line's MAC is valid.
    pub(super) fn verify_first_line(&mut self, line: &ParsedLine<'_>) -> bool {
        if let Some(previous) = line.previous_line_mac {
            previous.clone_into(&mut self.last_line_mac);
            self.last_line_number = line.line_number.saturating_sub(1);
        }
        self.verify_next_line(line)
    }

    /// Advances the chain to `line`. Returns whether the line has the expected number and a valid keyed hash.
    pub(super) fn verify_next_line(&mut self, line: &ParsedLine<'_>) -> bool {
        let is_valid = self.last_line_number.checked_add(1) == Some(line.line_number)
            && self.compute_line_mac(line.authenticated_text) == line.mac;
        self.resume_after_line(line);
        is_valid
    }

    /// Makes `line` the last line of the hash chain without verifying it, so that the next line links to it.
    pub(super) fn resume_after_line(&mut self, line: &ParsedLine<'_>) {
        line.mac.clone_into(&mut self.last_line_mac);
        self.last_line_number = line.line_number;
        self.last_line_has_format_v1 = line.has_format_v1();
    }
}
