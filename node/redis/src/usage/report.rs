//! The result of a check. The field names are the JSON output of `sojourn check redis`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::rules::families::Compatibility;

/// What works on Sojourn, and what does not.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct UsageReport {
    /// The number of keys that were sampled in Redis, or of writes on Sojourn.
    pub examined: u64,
    /// The libraries that the keys and commands point to.
    pub libraries: Vec<LibraryReport>,
    /// The key families, sessions first.
    pub prefixes: Vec<PrefixReport>,
    /// The number of calls of each command that Sojourn rejects.
    pub unsupported_commands: BTreeMap<String, u64>,
    /// The problems, followed by the notices.
    pub findings: Vec<UsageFinding>,
    /// What the report does not cover, as sentences.
    pub not_examined: Vec<String>,
    /// Whether a server denied a part of the check or did not respond. A sample's limits do not count.
    pub is_incomplete: bool,
}

impl UsageReport {
    /// Returns the findings that need action.
    pub fn problems(&self) -> impl Iterator<Item = &UsageFinding> {
        self.findings.iter().filter(|finding| finding.severity == Severity::Problem)
    }

    /// Adds a finding after those of its severity, unless another database or server has already caused it.
    pub fn add_finding(&mut self, finding: UsageFinding) {
        if self.findings.contains(&finding) {
            return;
        }
        let index = self.findings.partition_point(|other| other.severity <= finding.severity);
        self.findings.insert(index, finding);
    }

    /// Notes that a part of the check failed.
    pub fn add_failure(&mut self, description: impl Into<String>) {
        let description = description.into();
        self.is_incomplete = true;
        if !self.not_examined.contains(&description) {
            self.not_examined.push(description);
        }
    }
}

/// A library that seems to be in use.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LibraryReport {
    /// Whether its keys were seen. Otherwise, it is only one of the libraries that send the commands that were seen.
    pub has_keys: bool,
    /// The library's name.
    pub name: String,
    /// Whether it works on Sojourn.
    pub compatibility: Compatibility,
}

/// The keys with one prefix and use, in one database.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PrefixReport {
    /// The database number.
    pub database: u32,
    /// The start of the names, with `*` for each part that may identify somebody.
    pub prefix: String,
    /// The library that wrote the keys.
    pub library: Option<String>,
    /// The number of sampled keys or writes.
    pub examined: u64,
    /// The same, by type.
    pub types: BTreeMap<String, u64>,
    /// `None` if the keys are no sessions.
    pub logouts: Option<LogoutVerdict>,
    /// `None` if the keys are no sessions.
    pub users: Option<UserVerdict>,
}

/// Whether a stale write can undo a logout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogoutVerdict {
    /// It cannot.
    Final,
    /// It can, as in Redis.
    NotFinal,
}

/// Whether a global logout finds the sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UserVerdict {
    /// Each session names its user or is anonymous.
    Readable,
    /// Spring's principal index names the users that the sessions do not.
    Indexed,
    /// No session has a user that Sojourn knows of.
    Anonymous,
    /// Some sessions have several fields that could be the user.
    Ambiguous,
    /// Some sessions may have a user that Sojourn cannot read.
    Unreadable,
}

/// How urgent a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Something fails on Sojourn, or needs a rule.
    Problem,
    /// Something may matter, or is no worse than in Redis and has no remedy.
    Notice,
}

/// The machine-readable category of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// Clients send commands that Sojourn lacks.
    UnsupportedCommands,
    /// The keys of a library that does not work on Sojourn were seen.
    UnsupportedLibrary,
    /// Keys have a type that Sojourn lacks.
    UnsupportedType,
    /// Keys exceed a limit.
    TooLarge,
    /// Clients list keys whose names Sojourn does not store.
    KeyListing,
    /// Redis evicts keys.
    Eviction,
    /// Clients use Cluster mode.
    ClusterMode,
    /// A database's number is too high.
    DatabaseNumber,
    /// Sessions have no logout rule.
    LogoutNotFinal,
    /// Sessions are only cached in Redis.
    CachedSessions,
    /// A global logout misses sessions, because it cannot read their user.
    UserUnreadable,
    /// A global logout misses sessions, because several fields could be their user.
    UserAmbiguous,
    /// Sojourn takes the user from a field of the application's own class, and cannot verify that choice.
    UserInferred,
}

/// A problem or a notice. Its texts have no counts, so that `doctor` can group equal findings of several nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageFinding {
    /// Whether it needs action.
    pub severity: Severity,
    /// Its category.
    pub cause: Cause,
    /// The prefix that it concerns, as in [`PrefixReport`].
    pub prefix: Option<String>,
    /// What is wrong.
    pub problem: String,
    /// What to do.
    pub remedy: String,
    /// The shell command that the remedy refers to.
    pub command: Option<String>,
}

impl UsageFinding {
    /// Creates a finding without a prefix or a command.
    pub fn new(
        severity: Severity,
        cause: Cause,
        problem: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self { severity, cause, prefix: None, problem: problem.into(), remedy: remedy.into(), command: None }
    }
}
