//! Derives what a node rejects from the resources of all nodes.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use sojourn_proto::replication::v1::ResourceUsage;

/// What is rejected. Each step includes the earlier ones. Reads, touches and logouts always continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Restriction {
    /// A few are still created, because many logins begin with one.
    FewAnonymousSessions = 1,
    /// A session can be created only with a user.
    NoAnonymousSessions,
    /// Logins are rate-limited.
    FewLogins,
    /// Logins, most updates and the writes of other regions are rejected too.
    OnlySmallUpdates,
    /// So is everything else that needs space.
    NoWrites,
}

/// Each restriction, with the usage and the share of the disk timeout from which it applies, in percent.
const THRESHOLDS: [(Restriction, u32, u32); 5] = [
    (Restriction::NoWrites, 99, 500),
    (Restriction::OnlySmallUpdates, 97, 100),
    (Restriction::FewLogins, 90, 60),
    (Restriction::NoAnonymousSessions, 85, 40),
    (Restriction::FewAnonymousSessions, 80, 20),
];

/// Something that writes need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource {
    /// The volume of the data directory.
    DiskSpace,
    /// The memory for indexes, which cannot be evicted.
    Memory,
    /// This node's disk has stalled.
    DiskWrites,
}

impl Resource {
    /// Returns the name in metrics and errors.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::DiskSpace => "disk_space",
            Self::Memory => "memory",
            Self::DiskWrites => "disk_writes",
        }
    }
}

/// Its text states what is short, what is rejected, and the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shortage {
    /// What is rejected.
    pub restriction: Restriction,
    /// What is short.
    pub resource: Resource,
    /// Where it is short.
    pub region: String,
    /// Whether a node is unreachable, which may have used the sessions that look idle.
    pub is_cleanup_blocked: bool,
}

impl Shortage {
    /// Returns the worst shortage of disk space or memory.
    pub(crate) fn of_space(
        usages: &BTreeMap<String, Vec<ResourceUsage>>,
        local_region: &str,
        node_count: usize,
    ) -> Option<Self> {
        let is_cleanup_blocked = usages.values().flatten().count() < node_count;
        let check = |region: &str, resource, mut percents: Vec<u32>| {
            // With the median, one full node of three harms nobody.
            percents.sort_unstable();
            let median = *percents.get(percents.len() / 2)?;
            let (restriction, ..) = THRESHOLDS.into_iter().find(|(_, from, _)| median >= *from)?;
            // Another region must not keep users from logging in.
            let restriction =
                if region == local_region { restriction } else { Restriction::FewAnonymousSessions };
            Some(Self { restriction, resource, region: region.to_owned(), is_cleanup_blocked })
        };
        let shortages = usages.iter().flat_map(|(region, nodes)| {
            [
                check(region, Resource::DiskSpace, nodes.iter().map(|node| node.disk_percent).collect()),
                check(region, Resource::Memory, nodes.iter().map(|node| node.memory_percent).collect()),
            ]
        });
        shortages.flatten().max_by_key(|shortage| shortage.restriction)
    }

    /// Limits the acknowledged writes that a crash during a stall would lose.
    pub(crate) fn of_stall(stall: Duration, timeout: Duration, region: &str) -> Option<Self> {
        let (restriction, ..) = THRESHOLDS.into_iter().find(|(.., from)| stall >= timeout / 100 * *from)?;
        Some(Self {
            restriction,
            resource: Resource::DiskWrites,
            region: region.to_owned(),
            is_cleanup_blocked: false,
        })
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (problem, remedy) = match self.resource {
            Resource::DiskSpace => {
                ("is short of disk space", "enlarge its disks, or shorten session timeouts")
            }
            Resource::Memory => ("is short of memory", "raise its memory limits, or add nodes"),
            Resource::DiskWrites => ("has a stalled disk", "repair the storage without restarting the nodes"),
        };
        let rejected = match self.restriction {
            Restriction::FewAnonymousSessions => "new sessions without a known user are rate-limited",
            Restriction::NoAnonymousSessions => "new sessions without a known user are rejected",
            Restriction::FewLogins => {
                "new sessions without a known user are rejected and logins are rate-limited"
            }
            Restriction::OnlySmallUpdates => "new sessions, logins and most updates are rejected",
            Restriction::NoWrites => "all writes except touches and logouts are rejected",
        };
        write!(formatter, "region {} {problem}, so {rejected}; {remedy}", self.region)?;
        if self.is_cleanup_blocked {
            formatter.write_str(
                "; idle sessions use space until every unreachable node has returned or is removed",
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_full_node_or_another_region_blocks_no_login() {
        let restriction = |region: &str, percents: &[u32]| {
            let nodes = percents
                .iter()
                .map(|&disk_percent| ResourceUsage { disk_percent, ..ResourceUsage::default() });
            Shortage::of_space(&BTreeMap::from([(region.to_owned(), nodes.collect())]), "eu", percents.len())
                .map(|it| it.restriction)
        };
        assert_eq!(restriction("eu", &[100, 10, 79]), None);
        assert_eq!(restriction("eu", &[100, 10, 90]), Some(Restriction::FewLogins));
        assert_eq!(restriction("eu", &[99]), Some(Restriction::NoWrites));
        assert_eq!(restriction("us", &[100; 3]), Some(Restriction::FewAnonymousSessions));
    }
}
