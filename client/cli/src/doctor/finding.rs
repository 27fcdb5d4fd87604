//! One cause of trouble, with its effect and remedy.

use serde::Serialize;
use sojourn_toolkit::output::Output;

/// A list names at most this many items, so that a finding stays short in a large cluster.
const LISTED_MAX: usize = 8;

/// The kind of a finding, for programs. The order is by urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cause {
    RegionUnreachable,
    NetworkPartition,
    NodesUnreachable,
    NoRaftMajority,
    NoRaftLeader,
    LinksDown,
    NotReady,
    StatusUnavailable,
    ReplicationLag,
    ReplicasDiffer,
    ClockOffset,
    DiskSpace,
    CertificateExpiry,
    NodeWarning,
    MixedVersions,
}

/// Something that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    pub(crate) cause: Cause,
    /// The affected nodes or regions, or "the cluster".
    pub(crate) about: String,
    pub(crate) problem: String,
    /// What users notice. Empty if `problem` already says so.
    pub(crate) effect: String,
    /// Empty if `problem` already says so.
    pub(crate) remedy: String,
}

impl Finding {
    pub(super) fn new(cause: Cause, about: impl Into<String>, problem: impl Into<String>) -> Self {
        Self {
            cause,
            about: about.into(),
            problem: problem.into(),
            effect: String::new(),
            remedy: String::new(),
        }
    }

    pub(super) fn effect(self, effect: impl Into<String>) -> Self {
        Self { effect: effect.into(), ..self }
    }

    pub(super) fn remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: remedy.into(), ..self }
    }

    /// The cause in one line.
    pub(crate) fn headline(&self) -> String {
        format!("{}: {}", self.about, self.problem)
    }

    pub(super) fn print(&self, output: &Output) {
        output.line(format!("✗ {}", self.headline()));
        for (label, text) in [("Effect", &self.effect), ("Remedy", &self.remedy)] {
            if !text.is_empty() {
                output.line(format!("  {label}: {text}"));
            }
        }
    }
}

/// "a, b, c", shortened if it is long.
pub(super) fn list(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut items = items.into_iter();
    let listed: Vec<String> = items.by_ref().take(LISTED_MAX).map(|item| item.as_ref().to_owned()).collect();
    match items.count() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}
