//! I14: all nodes agree on the content of each version (epoch) of the cluster membership.

use std::collections::BTreeMap;

use super::Invariant;
use crate::internal::plan::NodeId;
use crate::internal::record::{NodeState, RunEvent};
use crate::oracle::Oracle;

/// Checks that all nodes with the same membership version (epoch) have the same membership, and that a
/// running node's version never decreases.
#[derive(Default)]
pub(crate) struct MembershipAgreementInvariant {
    /// For each membership version (epoch): the first node that reported the version, and that node's hash of
    /// the membership.
    first_membership_hash_by_epoch: BTreeMap<u64, (NodeId, u64)>,
    membership_epoch_by_node: BTreeMap<NodeId, u64>,
}

impl Invariant for MembershipAgreementInvariant {
    fn id(&self) -> &'static str {
        "I14"
    }

    fn check_event(&mut self, _: u64, event: &RunEvent, _: &Oracle) -> Result<(), String> {
        match event {
            RunEvent::NodeStateSampled { node, sample } => {
                self.check_reported_membership(*node, sample.membership_epoch_and_hash)
            }
            // The simulator ends the process of a removed node, if that has not exited by itself.
            RunEvent::NodeStateChanged {
                node,
                state: NodeState::Down | NodeState::Exited | NodeState::Removed,
            } => {
                self.membership_epoch_by_node.remove(node);
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl MembershipAgreementInvariant {
    fn check_reported_membership(&mut self, node: NodeId, (epoch, hash): (u64, u64)) -> Result<(), String> {
        let (first, first_hash) = *self.first_membership_hash_by_epoch.entry(epoch).or_insert((node, hash));
        if first_hash != hash {
            return Err(format!("{first} and {node} disagree on the membership in epoch {epoch}"));
        }
        let last = self.membership_epoch_by_node.insert(node, epoch).unwrap_or_default();
        if epoch < last {
            return Err(format!("{node} went back from membership epoch {last} to {epoch}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{NODES, TestRun};
    use super::*;
    use crate::internal::record::{DiskLoss, NodeSample};

    fn report_membership(
        run: &mut TestRun<MembershipAgreementInvariant>,
        node: NodeId,
        membership_epoch_and_hash: (u64, u64),
    ) -> Result<(), String> {
        run.record(RunEvent::NodeStateSampled {
            node,
            sample: NodeSample { membership_epoch_and_hash, ..NodeSample::default() },
        })
    }

    #[test]
    fn rejects_different_memberships_in_one_epoch() {
        let mut run = TestRun::new(MembershipAgreementInvariant::default());
        assert_eq!(report_membership(&mut run, NODES[0], (3, 7)), Ok(()));
        assert_eq!(report_membership(&mut run, NODES[1], (3, 7)), Ok(()));
        assert_eq!(report_membership(&mut run, NODES[1], (4, 8)), Ok(()));
        assert!(report_membership(&mut run, NODES[0], (4, 9)).is_err());
    }

    #[test]
    fn epoch_may_decrease_only_after_restart() {
        let mut run = TestRun::new(MembershipAgreementInvariant::default());
        report_membership(&mut run, NODES[0], (4, 8)).unwrap();
        assert!(report_membership(&mut run, NODES[0], (3, 7)).is_err());
        let mut run = TestRun::new(MembershipAgreementInvariant::default());
        report_membership(&mut run, NODES[0], (4, 8)).unwrap();
        run.crash_and_restart(NODES[0], DiskLoss::UnsyncedWrites);
        assert_eq!(report_membership(&mut run, NODES[0], (3, 7)), Ok(()));
        run.set_node_state(NODES[0], NodeState::Removed);
        assert_eq!(report_membership(&mut run, NODES[0], (2, 6)), Ok(()));
    }
}
