//! Distinguishes one stalled disk from a stall of the whole region, in which an eviction helps nobody.
//!
//! A node notices a stall only when it writes, so the reports can be seconds apart.

use sojourn_model::session::ReplicaId;

use super::selection::{Complaint, Complaints};
use super::{InSyncMachine, NodeFault, Report};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct DiskState {
    pub(super) is_stalled: bool,
    pub(super) is_probing: bool,
    fault_reports: u64,
}

impl InSyncMachine {
    /// Returns how many disk faults other members have reported. After each, the caller probes this node's disk.
    pub(crate) fn disk_fault_reports(&self) -> u64 {
        self.disk.fault_reports
    }

    /// Call this before the report replaces the previous one.
    pub(super) fn count_disk_fault(&mut self, from: ReplicaId, report: &Report) {
        let is_known = self.reports().any(|(id, previous)| id == from && admits_disk_fault(id, previous));
        self.disk.fault_reports +=
            u64::from(self.is_member(from) && admits_disk_fault(from, report) && !is_known);
    }

    /// Until its own disk has completed the probe, a member assumes that all disks have stalled.
    pub(super) fn suspect_all_disks_while_probing(&self, complaints: &mut Complaints) {
        if self.disk.is_probing && self.is_member(self.me) {
            complaints.0.extend(self.set.members.iter().map(|&id| Complaint {
                by: id,
                about: id,
                fault: NodeFault::Disk,
            }));
        }
    }

    /// An evicted node withdraws the report of its stall once all members have stalled too, so that they admit it.
    pub(super) fn fault_to_admit(&self) -> Option<NodeFault> {
        let is_as_good_as_members = || {
            let stalled = self.reports().filter(|(id, it)| self.is_member(*id) && admits_disk_fault(*id, it));
            !self.is_member(self.me) && stalled.count() == self.set.members.len().max(1)
        };
        self.local_fault.or((self.disk.is_stalled && !is_as_good_as_members()).then_some(NodeFault::Disk))
    }
}

fn admits_disk_fault(sender: ReplicaId, report: &Report) -> bool {
    report.faults.get(&sender) == Some(&NodeFault::Disk)
}
