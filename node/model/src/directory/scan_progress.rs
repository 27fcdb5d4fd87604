//! The record in which each node reports when its last complete scan for ended sessions began.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeSet;

use super::policy::{encode_setting, highest_setting};
use crate::command::Changes;
use crate::session::{ReplicaId, Session};

/// Returns the earliest time that `nodes` have reported, or 0 if one has reported none.
#[must_use]
pub fn scanned_by_all_since_ms(record: &Session, nodes: &BTreeSet<ReplicaId>) -> u64 {
    let reported = |node: &ReplicaId| highest_setting(record.body()?, &node.0.to_string());
    nodes.iter().map(|node| reported(node).unwrap_or(0)).min().unwrap_or(0)
}

/// Returns the changes that store a node's report, and remove those of nodes that are no longer `members`.
#[must_use]
pub fn changes_to_report_scan(
    record: Option<&Session>,
    node: ReplicaId,
    started_ms: u64,
    members: &BTreeSet<ReplicaId>,
) -> Changes {
    let names = record.and_then(Session::body).into_iter().flat_map(|body| body.attributes.keys());
    let is_member =
        |name: &str| name.parse().is_ok_and(|id| id == node.0 || members.contains(&ReplicaId(id)));
    Changes {
        set_attributes: vec![(node.0.to_string().into(), encode_setting(started_ms))],
        remove_attributes: names.filter(|name| !is_member(name)).cloned().collect(),
        ..Changes::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory::testing::apply_changes;
    use crate::step::testing::dot;

    #[test]
    fn slowest_member_decides_and_removed_nodes_leave_the_record() {
        let nodes = |ids: &[u16]| ids.iter().copied().map(ReplicaId).collect();
        let mut record = None;
        let mut report = |node: u16, started_ms: u64, members: &[u16]| {
            let changes =
                changes_to_report_scan(record.as_ref(), ReplicaId(node), started_ms, &nodes(members));
            apply_changes(&mut record, changes, dot(node, started_ms), 1_000).state
        };
        assert_eq!(scanned_by_all_since_ms(&report(1, 50, &[1, 2]), &nodes(&[1, 2])), 0);
        assert_eq!(scanned_by_all_since_ms(&report(2, 70, &[1, 2]), &nodes(&[1, 2])), 50);
        let without_first = report(2, 90, &[2]);
        assert_eq!(scanned_by_all_since_ms(&without_first, &nodes(&[2])), 90);
        assert_eq!(scanned_by_all_since_ms(&without_first, &nodes(&[1])), 0);
    }
}
