//! Detects nodes whose security settings differ.
//!
//! Each node streams digests of its settings to its peers, and compares theirs with its own. Any one node can
//! therefore report a difference in another region. Clients see only the result, and never a digest.

mod exchange;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_base::internal::CertificateExpiry;
use sojourn_membership::{Membership, NodeState};
use sojourn_model::session::ReplicaId;
use sojourn_proto::cluster::v1::{NodeGroup, ReloadFailure, SettingDifference};
use tokio::sync::watch;

pub(super) use self::exchange::{SettingsServiceImpl, follow_peers};

/// The length at which a reload error is truncated. A parser's message can quote a value of any size.
const RELOAD_ERROR_CHARACTERS_MAX: usize = 1_000;

/// The security settings that are in effect on this node.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct LocalSettings {
    /// The digests on which all nodes should agree, by setting.
    pub cluster_digests: BTreeMap<&'static str, [u8; 32]>,
    /// The digests on which the nodes of this region should agree, by setting.
    pub region_digests: BTreeMap<&'static str, [u8; 32]>,
    /// The error of each file that could not be reloaded, by setting.
    pub reload_errors: BTreeMap<String, String>,
    /// The certificates of the ports that do not use the node's.
    pub port_certificates: Vec<CertificateExpiry>,
}

/// What a node knows about its own security settings, and those of its peers.
#[derive(Default)]
pub struct SettingsMonitor {
    local: watch::Sender<LocalSettings>,
    /// Contains only the peers whose streams are open, because the others may have changed their settings.
    digests_by_peer: Mutex<BTreeMap<ReplicaId, BTreeMap<String, Bytes>>>,
}

impl SettingsMonitor {
    /// Replaces this node's settings, and notifies the peers if they have changed.
    pub fn publish(&self, settings: LocalSettings) {
        self.local.send_if_modified(|current| std::mem::replace(current, settings) != *current);
    }

    pub(super) fn port_certificates(&self) -> Vec<CertificateExpiry> {
        self.local.borrow().port_certificates.clone()
    }

    pub(super) fn reload_failures(&self) -> Vec<ReloadFailure> {
        let local = self.local.borrow();
        let failures = local.reload_errors.iter().map(|(setting, error)| ReloadFailure {
            setting: setting.clone(),
            error: error.chars().take(RELOAD_ERROR_CHARACTERS_MAX).collect(),
        });
        failures.collect()
    }

    /// Compares each of this node's settings with the peers that also report it.
    pub(super) fn differences(&self, membership: &Membership, own: ReplicaId) -> Vec<SettingDifference> {
        let Some(own) = membership.nodes.get(&own) else { return Vec::new() };
        let local = self.local.borrow().clone();
        let peers = self.digests_by_peer.lock();
        let mut differences = Vec::new();
        for (region, digests) in [("", &local.cluster_digests), (own.region.as_str(), &local.region_digests)]
        {
            for (&setting, digest) in digests {
                let others = membership
                    .nodes
                    .values()
                    .filter(|node| {
                        node.state != NodeState::Removed && (region.is_empty() || node.region == region)
                    })
                    .filter_map(|node| {
                        Some((node.name.as_str(), &peers.get(&node.replica)?.get(setting)?[..]))
                    });
                let groups = group_by_digest(others.chain([(own.name.as_str(), &digest[..])]).collect());
                if groups.len() > 1 {
                    differences.push(SettingDifference {
                        setting: setting.to_owned(),
                        region: region.to_owned(),
                        groups,
                    });
                }
            }
        }
        differences
    }
}

fn group_by_digest(digests_by_node: BTreeMap<&str, &[u8]>) -> Vec<NodeGroup> {
    let mut groups: BTreeMap<&[u8], NodeGroup> = BTreeMap::new();
    for (node, digest) in digests_by_node {
        groups.entry(digest).or_default().nodes.push(node.to_owned());
    }
    let mut groups: Vec<NodeGroup> = groups.into_values().collect();
    groups.sort_by_key(|group| (Reverse(group.nodes.len()), group.nodes.first().cloned()));
    groups
}

/// Returns the nodes that lack a setting's most common value, or all nodes if there is a tie.
pub fn deviating_nodes(difference: &SettingDifference) -> impl Iterator<Item = &String> {
    let groups = difference.groups.as_slice();
    let has_plurality = matches!(groups, [first, second, ..] if first.nodes.len() > second.nodes.len());
    groups.iter().skip(has_plurality.into()).flat_map(|group| &group.nodes)
}
