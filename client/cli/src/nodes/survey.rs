//! How the cluster stands before a change.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use sojourn_client::Client;
use sojourn_client::cluster_types::{GetStatusResponse, Layout, Member, NodeState};
use sojourn_toolkit::error::CliError;

/// What the members are, and what those say that answer.
pub(super) struct Survey {
    /// Every node ever, by replica id.
    pub(super) members: Vec<Member>,
    /// With digests, by replica id; none of nodes that do not answer.
    pub(super) statuses: BTreeMap<u32, GetStatusResponse>,
}

/// The records of one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) records: u64,
    pub(super) bytes: u64,
}

impl Survey {
    /// Asks for all of it, every node at the same time.
    pub(super) async fn take(client: &Client) -> Result<Self, CliError> {
        let members = client.members().await?.members;
        let living = members.iter().filter(|member| member.state() != NodeState::Removed);
        let statuses = statuses(client, living, true).await;
        Ok(Self { members, statuses })
    }

    /// The node that bears a name now.
    pub(super) fn node(&self, name: &str) -> Result<&Member, CliError> {
        let living = || self.members.iter().filter(|member| member.state() != NodeState::Removed);
        living().find(|member| member.name == name).ok_or_else(|| {
            let names: Vec<&str> = living().map(|member| member.name.as_str()).collect();
            let removed = self.members.iter().any(|member| member.name == name);
            let was = if removed { " (it was removed)" } else { "" };
            CliError::Usage(format!("unknown node {name:?}{was}; available nodes: {}", names.join(", ")))
        })
    }

    /// The node that bears a name, or bore it last.
    pub(super) fn newest(&self, name: &str) -> Result<&Member, CliError> {
        let newest = self.members.iter().rfind(|member| member.name == name);
        newest.map_or_else(|| self.node(name), Ok)
    }

    /// The nodes of a region that are not removed.
    pub(super) fn of_region(&self, region: &str) -> Vec<Member> {
        let of_region = self.members.iter().filter(|member| member.region == region);
        of_region.filter(|member| member.state() != NodeState::Removed).cloned().collect()
    }

    /// An error if no node was ever of a region.
    pub(super) fn check_region(&self, region: &str) -> Result<(), CliError> {
        let regions: BTreeSet<&str> = self.members.iter().map(|member| member.region.as_str()).collect();
        if regions.contains(region) {
            return Ok(());
        }
        let regions: Vec<&str> = regions.into_iter().collect();
        Err(CliError::Usage(format!("unknown region {region:?}; available regions: {}", regions.join(", "))))
    }

    /// Whether a node answers, as the replica that it is.
    pub(super) fn answers(&self, member: &Member) -> bool {
        self.statuses.contains_key(&member.replica_id)
    }

    /// What each partition holds, by the replica that holds most.
    pub(super) fn sizes(&self) -> BTreeMap<u32, Size> {
        let mut sizes: BTreeMap<u32, Size> = BTreeMap::new();
        for status in self.statuses.values() {
            let bytes = status.digest_bytes.iter().copied().chain(std::iter::repeat(0));
            for (digest, bytes) in status.digests.iter().zip(bytes) {
                let size = sizes.entry(digest.partition).or_default();
                size.records = size.records.max(digest.records);
                size.bytes = size.bytes.max(bytes);
            }
        }
        sizes
    }

    /// The name of a replica.
    pub(super) fn name(&self, replica_id: u32) -> &str {
        let member = self.members.iter().find(|member| member.replica_id == replica_id);
        member.map_or("an unknown node", |member| member.name.as_str())
    }
}

/// Asks nodes how they are; those that do not answer, or are another replica by now, are left out.
pub(super) async fn statuses<'a>(
    client: &Client,
    members: impl Iterator<Item = &'a Member>,
    digests: bool,
) -> BTreeMap<u32, GetStatusResponse> {
    let ask = async |member: &Member| {
        let status = client.status(&member.address, digests).await.ok()?;
        let is_meant = status.node.as_ref().is_some_and(|node| node.replica_id == member.replica_id);
        is_meant.then_some((member.replica_id, status))
    };
    join_all(members.map(ask)).await.into_iter().flatten().collect()
}

/// The replica ids that serve any partition of a layout.
pub(super) fn serving(layout: &Layout) -> BTreeSet<u32> {
    layout.partitions.iter().flat_map(|partition| &partition.replica_ids).copied().collect()
}
