//! Derives the state of an upgrade from the nodes' statuses, for the CLI and the console.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use serde::Serialize;
use sojourn_proto::cluster::v1::GetStatusResponse;

/// How far an upgrade has progressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum UpgradeState {
    /// Every node that responds runs a release without `sojourn upgrade`.
    NotStarted,
    /// Some nodes run an older release, or do not respond.
    InProgress,
    /// Every node runs the new release, and can still roll back.
    ReadyToFinalize,
    /// Some nodes can no longer roll back, and wait for the others.
    Finalizing,
    /// The cluster writes the newest data format that its nodes support.
    Finalized,
}

impl UpgradeState {
    /// Takes the status of each member, or `None` for one that does not respond.
    pub fn of<'a>(members: impl Iterator<Item = Option<&'a GetStatusResponse>> + Clone) -> Self {
        let highest =
            |format: fn(&GetStatusResponse) -> u32| members.clone().flatten().map(format).max().unwrap_or(0);
        let written = highest(|it| it.cluster_data_format);
        let supported = highest(|it| it.data_format);
        if written == 0 {
            Self::NotStarted
        } else if written >= supported {
            Self::Finalized
        } else if highest(|it| it.required_data_format) > written {
            Self::Finalizing
        } else if members.clone().all(|status| status.is_some_and(|it| it.data_format == supported)) {
            Self::ReadyToFinalize
        } else {
            Self::InProgress
        }
    }

    /// Returns whether the upgraded nodes can return to the previous release.
    #[must_use]
    pub fn is_reversible(self) -> bool {
        matches!(self, Self::InProgress | Self::ReadyToFinalize)
    }

    /// Returns what the state means, and what to do next.
    #[must_use]
    pub fn description(self) -> &'static str {
        match self {
            Self::NotStarted => "No node that responds has been upgraded to this release.",
            Self::InProgress => {
                "An upgrade is in progress, and nodes can still roll back. Upgrade or start the remaining nodes."
            }
            Self::ReadyToFinalize => {
                "All nodes are upgraded, and can still roll back. To keep this release, run `sojourn upgrade finalize`."
            }
            Self::Finalizing => {
                "The upgrade is being finalized, and cannot be rolled back. It finishes when all nodes run the new release and reach each other."
            }
            Self::Finalized => "No upgrade is in progress: the data format is finalized.",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_follows_the_most_advanced_node() {
        let [old, new, waiting, finalized] = [(12, 0, 0), (13, 12, 12), (13, 13, 12), (13, 13, 13)].map(
            |(data_format, required_data_format, cluster_data_format)| {
                Some(GetStatusResponse {
                    data_format,
                    required_data_format,
                    cluster_data_format,
                    ..Default::default()
                })
            },
        );
        for (members, state) in [
            ([&old, &old], UpgradeState::NotStarted),
            ([&old, &new], UpgradeState::InProgress),
            ([&None, &new], UpgradeState::InProgress),
            ([&new, &new], UpgradeState::ReadyToFinalize),
            ([&new, &waiting], UpgradeState::Finalizing),
            ([&waiting, &finalized], UpgradeState::Finalized),
            ([&None, &finalized], UpgradeState::Finalized),
        ] {
            assert_eq!(UpgradeState::of(members.into_iter().map(Option::as_ref)), state);
        }
    }
}
