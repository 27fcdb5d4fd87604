//! A problem that `sojourn doctor` found, with its effect and remedy.

use serde::Serialize;
use sojourn_toolkit::output::Output;

/// The maximum number of items, such as node names, that a problem report lists. It keeps the report short in
/// a large cluster.
const ITEMS_LISTED_PER_FINDING_MAX: usize = 8;

/// The machine-readable category of a problem that `sojourn doctor` reports. The variants are ordered from
/// most to least urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ProblemKind {
    ReleaseTooOld,
    CertificateRevoked,
    RegionUnreachable,
    NetworkPartition,
    NodesUnreachable,
    NodeExcluded,
    NoRaftMajority,
    NoRaftLeader,
    LinksDown,
    NotReady,
    StatusUnavailable,
    AuditLogFailed,
    ReloadFailed,
    SettingsDiffer,
    ReplicationLag,
    ReplicasDiffer,
    #[serde(rename = "clock_offset")]
    ClockSkew,
    DiskSpace,
    CorruptDatabase,
    CertificateExpiry,
    NodeWarning,
    MixedVersions,
    UpgradeNotFinalized,
    MinorityMayServe,
}

/// A problem that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    pub(crate) cause: ProblemKind,
    /// The affected nodes or regions, or "the cluster".
    #[serde(rename = "about")]
    pub(crate) affected_nodes_or_regions: String,
    pub(crate) problem: String,
    /// How the problem affects users. Empty if `problem` already explains it.
    #[serde(rename = "effect")]
    pub(crate) user_impact: String,
    /// How to fix the problem. Empty if `problem` already explains it.
    pub(crate) remedy: String,
}

impl Finding {
    pub(super) fn new(cause: ProblemKind, about: impl Into<String>, problem: impl Into<String>) -> Self {
        Self {
            cause,
            affected_nodes_or_regions: about.into(),
            problem: problem.into(),
            user_impact: String::new(),
            remedy: String::new(),
        }
    }

    pub(super) fn with_user_impact(self, effect: impl Into<String>) -> Self {
        Self { user_impact: effect.into(), ..self }
    }

    pub(super) fn with_remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: remedy.into(), ..self }
    }

    /// Returns a one-line summary: the affected nodes or regions, followed by the problem.
    pub(crate) fn summary_line(&self) -> String {
        format!("{}: {}", self.affected_nodes_or_regions, self.problem)
    }

    pub(crate) fn print(&self, symbol: char, output: &Output) {
        output.print_line(format!("{symbol} {}", self.summary_line()));
        for (label, text) in [("Effect", &self.user_impact), ("Remedy", &self.remedy)] {
            if !text.is_empty() {
                output.print_line(format!("  {label}: {text}"));
            }
        }
    }
}

/// Joins items with commas. After `ITEMS_LISTED_PER_FINDING_MAX` items, summarizes the rest as "and N more".
pub(super) fn format_truncated_list(items: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let mut items = items.into_iter();
    let listed: Vec<String> =
        items.by_ref().take(ITEMS_LISTED_PER_FINDING_MAX).map(|item| item.as_ref().to_owned()).collect();
    match items.count() {
        0 => listed.join(", "),
        more => format!("{} and {more} more", listed.join(", ")),
    }
}
