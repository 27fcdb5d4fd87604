//! Decides whether the node of a stopping pod leaves the cluster. This module is pure.

use serde_json::Value as Json;
use sojourn_client::cluster_types::{Member, NodeState};

/// A pod's position in its StatefulSet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PodName<'a> {
    pub(super) stateful_set: &'a str,
    pub(super) ordinal: u64,
}

impl<'a> PodName<'a> {
    /// Parses a name of the form `STATEFULSET-ORDINAL`.
    pub(super) fn parse(name: &'a str) -> Option<Self> {
        let (stateful_set, ordinal) = name.rsplit_once('-')?;
        Some(Self { stateful_set, ordinal: ordinal.parse().ok()? })
    }

    /// Returns the StatefulSet's new replica count if the pod is stopping because of a scale-in. Scaling to
    /// zero and deleting the StatefulSet only stop the region, so they do not count.
    pub(super) fn scale_in_target(self, stateful_set: Option<&Json>) -> Option<u64> {
        let stateful_set = stateful_set.filter(|object| object["metadata"]["deletionTimestamp"].is_null())?;
        stateful_set["spec"]["replicas"].as_u64().filter(|replicas| (1..=self.ordinal).contains(replicas))
    }
}

/// What to do with a node whose pod is being scaled in.
#[derive(Debug, PartialEq)]
pub(super) enum RemovalDecision<'a> {
    /// Drain and remove this member.
    Remove(&'a Member),
    /// The node cannot be removed yet, for this reason.
    Wait(String),
    /// The node must keep its membership and its volume, for this reason.
    Keep(String),
}

/// Decides whether the node of `pod` may be removed, now that its StatefulSet has `replicas` pods.
pub(super) fn decide_removal<'a>(
    pod: PodName<'_>,
    replicas: u64,
    members: &'a [Member],
    replication_factor: u32,
) -> RemovalDecision<'a> {
    if replicas < u64::from(replication_factor) {
        return RemovalDecision::Keep(format!(
            "{replicas} nodes are fewer than the replication factor of {replication_factor}"
        ));
    }
    let ordinal_of = |member: &Member| {
        PodName::parse(&member.name)
            .filter(|name| name.stateful_set == pod.stateful_set)
            .map(|name| name.ordinal)
    };
    let own = members.iter().find(|member| {
        ordinal_of(member) == Some(pod.ordinal)
            && matches!(member.state(), NodeState::Active | NodeState::Draining)
    });
    let Some(own) = own else {
        return RemovalDecision::Wait("the node has not joined the cluster".to_owned());
    };
    // Do not count other pods above the replica count: they are leaving too, even if they are still active.
    let remaining = members
        .iter()
        .filter(|member| member.state() == NodeState::Active)
        .filter(|member| ordinal_of(member).is_some_and(|ordinal| ordinal < replicas))
        .count();
    if remaining < replication_factor as usize {
        return RemovalDecision::Wait(format!(
            "only {remaining} active nodes would remain, and the replication factor is {replication_factor}"
        ));
    }
    RemovalDecision::Remove(own)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::NodeState::{Active, Draining, Joining, Removed};
    use super::*;

    const POD: PodName<'static> = PodName { stateful_set: "s-eu", ordinal: 3 };

    /// Returns pods of `s-eu` in these states, followed by three active pods of another StatefulSet.
    fn members(states: &[NodeState]) -> Vec<Member> {
        let of = |set: &str, states: &[NodeState]| -> Vec<Member> {
            let member = |(ordinal, state): (usize, &NodeState)| Member {
                name: format!("{set}-{ordinal}"),
                state: (*state).into(),
                ..Member::default()
            };
            states.iter().enumerate().map(member).collect()
        };
        [of("s-eu", states), of("s-eu-2", &[Active; 3])].concat()
    }

    #[test]
    fn only_a_lower_nonzero_replica_count_is_a_scale_in() {
        assert_eq!(PodName::parse("s-eu-3"), Some(POD));
        assert_eq!(PodName::parse("s-eu"), None);
        let target = |replicas: u64| POD.scale_in_target(Some(&json!({ "spec": { "replicas": replicas } })));
        assert_eq!([0, 1, 3, 4, 5].map(target), [None, Some(1), Some(3), None, None]);
        let deleted =
            json!({ "metadata": { "deletionTimestamp": "2026-01-01T00:00:00Z" }, "spec": { "replicas": 3 } });
        assert_eq!(POD.scale_in_target(Some(&deleted)), None);
        assert_eq!(POD.scale_in_target(None), None);
    }

    #[test]
    fn removes_the_node_if_enough_active_nodes_remain() {
        for own_state in [Active, Draining] {
            let members = members(&[Active, Active, Active, own_state, Draining]);
            assert_eq!(decide_removal(POD, 3, &members, 3), RemovalDecision::Remove(&members[3]));
        }
    }

    #[test]
    fn keeps_the_node_below_the_replication_factor() {
        let members = members(&[Active; 4]);
        assert!(matches!(decide_removal(POD, 2, &members, 3), RemovalDecision::Keep(_)));
        assert_eq!(decide_removal(POD, 2, &members, 2), RemovalDecision::Remove(&members[3]));
    }

    #[test]
    fn leaving_and_inactive_nodes_do_not_count_as_remaining() {
        for state in [Joining, Draining, Removed] {
            let members = members(&[Active, Active, state, Active, Active]);
            assert!(matches!(decide_removal(POD, 3, &members, 3), RemovalDecision::Wait(_)), "{state:?}");
        }
    }

    #[test]
    fn an_earlier_member_with_the_same_name_is_not_this_node() {
        let mut members = members(&[Active, Active, Active, Removed]);
        assert!(matches!(decide_removal(POD, 3, &members, 3), RemovalDecision::Wait(_)));
        members.push(Member { replica_id: 9, state: Active.into(), ..members[3].clone() });
        assert_eq!(decide_removal(POD, 3, &members, 3), RemovalDecision::Remove(members.last().unwrap()));
    }
}
