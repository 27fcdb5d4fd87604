//! The results of a pass, and the private file that names the keys that need attention.

use std::io::Write;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Serialize;
use serde_json::json;
use sojourn_toolkit::error::CliError;

use super::plan::Action;
use super::state::replace_private_file;

/// Why a key is in the report.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Reason {
    UnsupportedType,
    TooLarge,
    /// The key changed during every attempt to copy it.
    Busy,
    Conflict,
    /// A logout in Sojourn has ended the session.
    LoggedOut,
    /// `--verify` found that the key still has to be written.
    Different,
}

/// The number of keys with each outcome in one pass. The field names are part of the JSON output.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct Counts {
    pub(super) copied: u64,
    pub(super) unchanged: u64,
    pub(super) ended: u64,
    pub(super) skipped: u64,
    pub(super) kept: u64,
    pub(super) conflicts: u64,
    pub(super) logged_out: u64,
    pub(super) different: u64,
    pub(super) reconnects: u64,
}

impl Counts {
    pub(super) fn describe(&self) -> String {
        let mut text =
            format!("{} copied, {} unchanged, {} deleted", self.copied, self.unchanged, self.ended);
        let others = [
            (self.skipped, "skipped"),
            (self.kept, "kept (changed in the target)"),
            (self.conflicts, "in conflict (the target's version stays)"),
            (self.logged_out, "logged out in Sojourn"),
            (self.different, "different"),
        ];
        for (count, outcome) in others.into_iter().filter(|(count, _)| *count > 0) {
            text += &format!(", {count} {outcome}");
        }
        text
    }
}

/// The writes that a pass has planned, except for those that only change a TTL.
#[derive(Clone, Copy, Default)]
pub(super) struct PlannedWrites {
    pub(super) added: u64,
    pub(super) replaced: u64,
    pub(super) deleted: u64,
}

impl PlannedWrites {
    /// Returns how many sessions these writes may end.
    pub(super) fn ending_count(self) -> u64 {
        self.replaced + self.deleted
    }

    pub(super) fn add(&mut self, action: Action, is_in_target: bool) {
        match action {
            Action::Copy(_) if is_in_target => self.replaced += 1,
            Action::Copy(_) => self.added += 1,
            Action::Delete => self.deleted += 1,
            Action::InSync | Action::Ignore | Action::Keep | Action::Conflict | Action::SetExpiry(_) => {}
        }
    }
}

#[derive(Default)]
pub(super) struct PassReport {
    pub(super) counts: Counts,
    pub(super) planned: PlannedWrites,
    pub(super) keys: Vec<(Bytes, Reason)>,
}

impl PassReport {
    pub(super) fn add(&mut self, key: &Bytes, reason: Reason) {
        match reason {
            Reason::Conflict => self.counts.conflicts += 1,
            Reason::LoggedOut => self.counts.logged_out += 1,
            Reason::Different => self.counts.different += 1,
            Reason::UnsupportedType | Reason::TooLarge | Reason::Busy => self.counts.skipped += 1,
        }
        self.keys.push((key.clone(), reason));
    }

    /// Replaces the file at `path` with one JSON line per key.
    pub(super) fn write(&self, path: &Path) -> Result<(), CliError> {
        let written = replace_private_file(path, |file| {
            self.keys.iter().try_for_each(|(key, reason)| match str::from_utf8(key) {
                Ok(key) => writeln!(file, "{}", json!({ "key": key, "reason": reason })),
                Err(_) => {
                    writeln!(file, "{}", json!({ "key_base64": STANDARD.encode(key), "reason": reason }))
                }
            })
        });
        written.map(drop).map_err(|error| CliError::from_file_error("cannot write", path, error))
    }
}
