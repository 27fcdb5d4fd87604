//! Describes a change before it is made.

use serde::Serialize;
use serde_json::{Value as Json, json};

use super::cluster::ClusterIdentity;

pub(crate) struct Plan {
    pub(crate) action: String,
    pub(crate) changes: Vec<SettingChange>,
    /// The sessions that the change ends.
    pub(crate) sessions: SessionCount,
    pub(crate) warnings: Vec<String>,
    /// Whether to ask. A dry run shows the plan in any case.
    pub(crate) is_destructive: bool,
}

/// One setting before and after a change. `None` means that it is not set.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct SettingChange {
    pub(crate) setting: String,
    pub(crate) from: Option<String>,
    pub(crate) to: Option<String>,
}

/// A number of sessions, and how reliable it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "precision", content = "count", rename_all = "snake_case")]
pub(crate) enum SessionCount {
    Exact(u64),
    About(u64),
    AtMost(u64),
    Unknown,
}

impl SessionCount {
    /// Returns the count for a change that ends only some of these sessions.
    pub(crate) fn as_upper_bound(self) -> Self {
        match self {
            Self::Exact(0) => self,
            Self::About(0) | Self::Unknown => Self::Unknown,
            Self::Exact(count) | Self::About(count) | Self::AtMost(count) => Self::AtMost(count),
        }
    }
}

impl SettingChange {
    pub(crate) fn is_removal(&self) -> bool {
        self.to.is_none()
    }

    fn to_line(&self) -> String {
        let from = self.from.as_deref().unwrap_or("(not set)");
        let to = self.to.as_deref().unwrap_or("(removed)");
        format!("          {}: {from} -> {to}", self.setting)
    }
}

impl Plan {
    /// Starts a plan that ends no sessions and needs no confirmation.
    pub(crate) fn new(action: String) -> Self {
        Self {
            action,
            changes: Vec::new(),
            sessions: SessionCount::Exact(0),
            warnings: Vec::new(),
            is_destructive: false,
        }
    }

    pub(super) fn to_lines(&self, cluster: &ClusterIdentity) -> Vec<String> {
        let sessions = match self.sessions {
            SessionCount::Exact(0) => "none will end".to_owned(),
            SessionCount::Exact(count) => format!("{count} will end"),
            SessionCount::About(count) => format!("about {count} will end"),
            SessionCount::AtMost(count) => format!("up to {count} may end"),
            SessionCount::Unknown => "an unknown number will end".to_owned(),
        };
        let mut lines = vec![cluster.to_line(), format!("Change:   {}", self.action)];
        lines.extend(self.changes.iter().map(SettingChange::to_line));
        lines.push(format!("Sessions: {sessions}"));
        lines.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));
        lines
    }

    pub(super) fn to_json(&self, cluster: &ClusterIdentity) -> Json {
        json!({
            "cluster": cluster, "action": self.action, "changes": self.changes, "sessions": self.sessions,
            "warnings": self.warnings,
        })
    }

    /// Adds warnings about regions that may have further sessions, so that the count is no longer exact.
    pub(crate) fn add_lagging_regions(&mut self, warnings: Vec<String>) {
        if let SessionCount::Exact(count) | SessionCount::AtMost(count) = self.sessions
            && !warnings.is_empty()
        {
            self.sessions = if count == 0 { SessionCount::Unknown } else { SessionCount::About(count) };
        }
        self.warnings.extend(warnings);
    }
}
