use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

fn candidate(name: &str, region: &str, store: u32) -> JoinCandidate {
    JoinCandidate {
        name: name.to_owned(),
        region: region.to_owned(),
        address: format!("{name}:7000"),
        weight: 1,
        zone: String::new(),
        store_id: format!("{store:032x}"),
        keeps_weight: false,
    }
}

fn bootstrap_change(node: JoinCandidate) -> MembershipChange {
    MembershipChange::Found {
        cluster_id: "dev".to_owned(),
        partition_count: 16,
        replicas_per_region: 2,
        node,
    }
}

fn bootstrapped_state() -> ClusterState {
    ClusterState::default().apply(&bootstrap_change(candidate("eu-1", "eu", 1))).0
}

fn apply_accepted(state: ClusterState, change: MembershipChange) -> ClusterState {
    let (state, outcome) = state.apply(&change);
    assert!(!matches!(outcome, ChangeOutcome::Refused(_)), "{change:?}: {outcome:?}");
    state
}

fn expect_rejection(state: &ClusterState, change: MembershipChange) -> ChangeRejection {
    let (after, outcome) = state.clone().apply(&change);
    assert_eq!(after, *state, "a rejected change must not modify the state");
    match outcome {
        ChangeOutcome::Refused(refusal) => refusal,
        other => panic!("{change:?} was not rejected: {other:?}"),
    }
}

#[test]
fn the_first_node_is_active_with_id_1() {
    let state = bootstrapped_state();
    assert_eq!(state.nodes[&ReplicaId(1)].state, NodeState::Active);
    assert_eq!(state.layout().partitions[3]["eu"], [ReplicaId(1)]);
}

#[test]
fn cluster_is_bootstrapped_only_once() {
    let again = bootstrap_change(candidate("eu-1", "eu", 1));
    assert_eq!(
        bootstrapped_state().apply(&again),
        (bootstrapped_state(), ChangeOutcome::Joined { replica: ReplicaId(1) })
    );
    let other = expect_rejection(&bootstrapped_state(), bootstrap_change(candidate("eu-1", "eu", 2)));
    assert_eq!(other, ChangeRejection::AlreadyFounded { cluster_id: "dev".to_owned() });
    let early =
        expect_rejection(&ClusterState::default(), MembershipChange::Join(candidate("eu-2", "eu", 2)));
    assert_eq!(early, ChangeRejection::NotFounded);
}

#[test]
fn joining_twice_gives_the_same_id_and_the_newer_address() {
    let mut moved = candidate("eu-2", "eu", 2);
    let state = apply_accepted(bootstrapped_state(), MembershipChange::Join(moved.clone()));
    moved.address = "elsewhere:7000".to_owned();
    let (state, outcome) = state.apply(&MembershipChange::Join(moved));
    assert_eq!(outcome, ChangeOutcome::Joined { replica: ReplicaId(2) });
    assert_eq!((state.nodes.len(), &*state.nodes[&ReplicaId(2)].address), (2, "elsewhere:7000"));
}

#[test]
fn rejects_duplicate_name_and_cloned_disk() {
    let taken = expect_rejection(&bootstrapped_state(), MembershipChange::Join(candidate("eu-1", "eu", 2)));
    assert_eq!(taken, ChangeRejection::NameTaken { name: "eu-1".to_owned(), replica: ReplicaId(1) });
    let cloned = expect_rejection(&bootstrapped_state(), MembershipChange::Join(candidate("eu-2", "eu", 1)));
    assert!(matches!(cloned, ChangeRejection::DiskTaken { replica: ReplicaId(1), .. }));
}

#[test]
fn removed_replica_id_is_never_reused() {
    let state = apply_accepted(bootstrapped_state(), MembershipChange::Join(candidate("eu-2", "eu", 2)));
    let state = apply_accepted(
        state,
        MembershipChange::SetState { replica: ReplicaId(2), state: NodeState::Removed },
    );
    let removed = ChangeRejection::Removed { replica: ReplicaId(2) };
    assert_eq!(expect_rejection(&state, MembershipChange::Join(candidate("eu-2", "eu", 2))), removed);
    assert_eq!(expect_rejection(&state, MembershipChange::Activate { replica: ReplicaId(2) }), removed);
    let back = MembershipChange::SetState { replica: ReplicaId(2), state: NodeState::Active };
    assert_eq!(expect_rejection(&state, back), removed);
    let (_, outcome) = state.apply(&MembershipChange::Join(candidate("eu-2", "eu", 3)));
    assert_eq!(outcome, ChangeOutcome::Joined { replica: ReplicaId(3) });
}

#[test]
fn rejects_join_when_replica_ids_are_exhausted() {
    let mut state = bootstrapped_state();
    state.last_replica_id = ReplicaId(u16::MAX);
    assert_eq!(
        expect_rejection(&state, MembershipChange::Join(candidate("eu-2", "eu", 2))),
        ChangeRejection::IdsExhausted
    );
}

#[test]
fn last_active_node_cannot_be_drained_or_removed() {
    for to in [NodeState::Draining, NodeState::Removed] {
        let change = MembershipChange::SetState { replica: ReplicaId(1), state: to };
        assert_eq!(
            expect_rejection(&bootstrapped_state(), change),
            ChangeRejection::LastActive { replica: ReplicaId(1) }
        );
    }
}

fn set_state(replica: u16, state: NodeState) -> MembershipChange {
    MembershipChange::SetState { replica: ReplicaId(replica), state }
}

fn synced_change(replica: u16, layout_version: u64) -> MembershipChange {
    MembershipChange::Synced { replica: ReplicaId(replica), layout_version }
}

/// Returns `state` after the node `eu-{id}` has joined and been activated.
fn with_active_node(state: ClusterState, id: u16) -> ClusterState {
    let state =
        apply_accepted(state, MembershipChange::Join(candidate(&format!("eu-{id}"), "eu", id.into())));
    apply_accepted(state, MembershipChange::Activate { replica: ReplicaId(id) })
}

/// Completes any rebalancing by reporting every pending node as synced.
fn finish_rebalancing(mut state: ClusterState) -> ClusterState {
    while let Some(next) = state.layout().next {
        let unsynced = next.unsynced.first().expect("a pending layout must have an unsynced node");
        state = apply_accepted(state, synced_change(unsynced.0, next.version));
    }
    state
}

fn current_and_next_versions(state: &ClusterState) -> (u64, Option<u64>) {
    let layout = state.layout();
    (layout.version, layout.next.map(|next| next.version))
}

fn serving_replicas(state: &ClusterState, partition: usize) -> Vec<u16> {
    let layout = state.layout();
    layout.partitions[partition].values().flatten().map(|replica| replica.0).collect()
}

#[test]
fn first_layout_serves_immediately() {
    assert_eq!(current_and_next_versions(&bootstrapped_state()), (1, None));
}

#[test]
fn a_new_node_serves_once_it_has_synced() {
    let joined = apply_accepted(bootstrapped_state(), MembershipChange::Join(candidate("us-1", "us", 2)));
    assert_eq!(current_and_next_versions(&joined), (1, None), "a joining node must not be in any layout");
    let active = apply_accepted(joined, MembershipChange::Activate { replica: ReplicaId(2) });
    assert_eq!(current_and_next_versions(&active), (1, Some(2)));
    let layout = active.layout();
    assert!(!layout.partitions[0].contains_key("us"));
    let partition = sojourn_model::session::Partition(0);
    assert_eq!(layout.replicas_for_writes(partition).unwrap()["us"], [ReplicaId(2)]);
    assert_eq!(layout.next.unwrap().unsynced, BTreeSet::from([ReplicaId(2)]));
    let after = apply_accepted(active, synced_change(2, 2));
    assert_eq!(current_and_next_versions(&after), (2, None));
    assert_eq!(after.layout().partitions[0]["us"], [ReplicaId(2)]);
}

#[test]
fn ignores_sync_report_for_older_layout() {
    let changing = with_active_node(bootstrapped_state(), 2);
    assert_eq!(apply_accepted(changing.clone(), synced_change(2, 1)), changing);
    let again = with_active_node(changing.clone(), 3);
    assert_eq!(current_and_next_versions(&again), (1, Some(3)), "the pending layout must be recomputed");
    assert_eq!(apply_accepted(again.clone(), synced_change(2, 2)), again);
    assert_eq!(current_and_next_versions(&finish_rebalancing(again.clone())), (3, None));
    let unknown = ChangeRejection::UnknownReplica { replica: ReplicaId(9) };
    assert_eq!(expect_rejection(&again, synced_change(9, 3)), unknown);
}

#[test]
fn change_during_rebalancing_resets_sync_reports() {
    let changing = with_active_node(with_active_node(bootstrapped_state(), 2), 3);
    let reported = apply_accepted(changing, synced_change(2, 3));
    assert_eq!(reported.layout().next.unwrap().unsynced, BTreeSet::from([ReplicaId(3)]));
    let heavier =
        MembershipChange::SetAddress { replica: ReplicaId(2), address: "eu-2:7000".into(), weight: 5 };
    let recomputed = apply_accepted(reported, heavier);
    assert_eq!(current_and_next_versions(&recomputed), (1, Some(4)));
    assert_eq!(recomputed.layout().next.unwrap().unsynced, BTreeSet::from([ReplicaId(2), ReplicaId(3)]));
}

#[test]
fn address_change_does_not_start_rebalancing() {
    let moved =
        MembershipChange::SetAddress { replica: ReplicaId(1), address: "elsewhere:1".to_owned(), weight: 1 };
    assert_eq!(current_and_next_versions(&apply_accepted(bootstrapped_state(), moved)), (1, None));
}

#[test]
fn reverting_a_drain_ends_rebalancing() {
    let state = finish_rebalancing(with_active_node(with_active_node(bootstrapped_state(), 2), 3));
    let before = state.layout().partitions;
    let draining = apply_accepted(state, set_state(3, NodeState::Draining));
    assert!(draining.layout().next.is_some());
    let back = apply_accepted(draining, set_state(3, NodeState::Active));
    assert_eq!((back.serving.clone(), back.layout().partitions), (None, before));
}

#[test]
fn a_draining_node_serves_until_the_layout_without_it_has_synced() {
    let state = finish_rebalancing(with_active_node(with_active_node(bootstrapped_state(), 2), 3));
    let owned_partition =
        (0..16).find(|partition| serving_replicas(&state, *partition).contains(&3)).unwrap();
    let draining = apply_accepted(state, set_state(3, NodeState::Draining));
    assert!(serving_replicas(&draining, owned_partition).contains(&3));
    let after = finish_rebalancing(draining);
    assert!((0..16).all(|partition| !serving_replicas(&after, partition).contains(&3)));
}

#[test]
fn removed_node_stops_serving_immediately() {
    let state = finish_rebalancing(with_active_node(with_active_node(bootstrapped_state(), 2), 3));
    let version = state.layout().version;
    let owned_partition =
        (0..16).find(|partition| serving_replicas(&state, *partition).contains(&3)).unwrap();
    let other = serving_replicas(&state, owned_partition).into_iter().find(|replica| *replica != 3).unwrap();
    let removed = apply_accepted(state, set_state(3, NodeState::Removed));
    assert_eq!(serving_replicas(&removed, owned_partition), [other]);
    assert_eq!(
        current_and_next_versions(&removed),
        (version + 1, Some(version + 2)),
        "a removal must bump the layout version for clients"
    );
    assert_eq!(serving_replicas(&finish_rebalancing(removed), owned_partition).len(), 2);
}

#[test]
fn a_region_that_lost_its_replicas_is_served_by_others_until_it_has_synced() {
    let state = with_active_node(bootstrapped_state(), 2);
    let state = apply_accepted(state, MembershipChange::Join(candidate("us-1", "us", 3)));
    let state =
        finish_rebalancing(apply_accepted(state, MembershipChange::Activate { replica: ReplicaId(3) }));
    let state = apply_accepted(state, MembershipChange::Join(candidate("us-2", "us", 4)));
    let removed = apply_accepted(state, set_state(3, NodeState::Removed));
    assert!(removed.layout().partitions.iter().all(|regions| !regions.contains_key("us")));
    let active = apply_accepted(removed, MembershipChange::Activate { replica: ReplicaId(4) });
    assert!(active.layout().partitions.iter().all(|regions| regions["eu"].len() == 2));
    assert_eq!(active.layout().next.as_ref().unwrap().unsynced, BTreeSet::from([ReplicaId(4)]));
    assert!(
        finish_rebalancing(active).layout().partitions.iter().all(|regions| regions["us"] == [ReplicaId(4)])
    );
}

#[test]
fn deserializes_legacy_state_without_serving_field() {
    let mut stored = serde_json::to_value(bootstrapped_state()).unwrap();
    stored.as_object_mut().unwrap().remove("serving").unwrap();
    assert_eq!(serde_json::from_value::<ClusterState>(stored).unwrap(), bootstrapped_state());
}

#[test]
fn rejects_out_of_range_values() {
    let mut heavy = candidate("eu-2", "eu", 2);
    heavy.weight = NODE_WEIGHT_MAX + 1;
    let refused = [heavy, candidate("", "eu", 2), candidate(&"n".repeat(256), "eu", 2)];
    for candidate in refused {
        assert!(matches!(
            expect_rejection(&bootstrapped_state(), MembershipChange::Join(candidate)),
            ChangeRejection::Invalid { .. }
        ));
    }
}

fn any_change() -> impl Strategy<Value = MembershipChange> {
    let states = prop_oneof![
        Just(NodeState::Joining),
        Just(NodeState::Active),
        Just(NodeState::Draining),
        Just(NodeState::Removed)
    ];
    prop_oneof![
        3 => (1u32..5, 1u32..9).prop_map(|(name, store)| MembershipChange::Join(candidate(
            &format!("n-{name}"),
            if store % 3 == 0 { "us" } else { "eu" },
            store,
        ))),
        2 => (1u16..9).prop_map(|id| MembershipChange::Activate { replica: ReplicaId(id) }),
        4 => (1u16..9, 0u64..3).prop_map(|(id, behind)| MembershipChange::Synced {
            replica: ReplicaId(id),
            layout_version: behind,
        }),
        2 => (1u16..9, states).prop_map(|(id, state)| MembershipChange::SetState { replica: ReplicaId(id), state }),
    ]
}

/// Converts the layout version in a generated `Synced` change, which is an offset behind the newest layout,
/// to an absolute version.
fn with_absolute_layout_version(state: &ClusterState, change: &MembershipChange) -> MembershipChange {
    match change {
        MembershipChange::Synced { replica, layout_version: behind } => {
            let layout_version = state.layout_version.saturating_sub(*behind);
            MembershipChange::Synced { replica: *replica, layout_version }
        }
        other => other.clone(),
    }
}

/// Checks that a partition keeps a serving replica as long as one of its replicas survives, and that a new
/// replica serves only after it has reported that it synced.
fn check_serving_replicas(
    before: &ClusterState,
    change: &MembershipChange,
    after: &ClusterState,
) -> Result<(), TestCaseError> {
    let old = before.layout();
    let new = after.layout();
    prop_assert!(new.version >= old.version && new.newest_version() >= old.newest_version());
    prop_assert!(new.version > old.version || new.partitions == old.partitions);
    let mut reported = before.serving.as_ref().map(|serving| serving.synced.clone()).unwrap_or_default();
    if let MembershipChange::Synced { replica, layout_version } = change
        && *layout_version == before.layout_version
    {
        reported.insert(*replica);
    }
    let is_member = |replica: &&ReplicaId| after.nodes[*replica].state != NodeState::Removed;
    for (old, new) in old.partitions.iter().zip(&new.partitions) {
        let surviving: BTreeSet<_> = old.values().flatten().filter(is_member).collect();
        let readers: BTreeSet<_> = new.values().flatten().collect();
        prop_assert!(readers.iter().all(is_member), "a removed node must not serve reads");
        if !surviving.is_empty() {
            prop_assert!(!readers.is_empty(), "{:?} left a partition without a reader", change);
            let unsynced = readers.difference(&surviving).find(|replica| !reported.contains(**replica));
            prop_assert_eq!(unsynced, None, "an unsynced node serves reads after {:?}", change);
        }
    }
    Ok(())
}

proptest! {
    #[test]
    fn invariants_hold_for_any_change_sequence(changes in prop::collection::vec(any_change(), 1..60)) {
        let mut state = bootstrapped_state();
        let mut owner: BTreeMap<ReplicaId, String> = BTreeMap::new();
        for change in &changes {
            let change = &with_absolute_layout_version(&state, change);
            let before = state.clone();
            let (after, outcome) = state.apply(change);
            let (again, repeated) = after.clone().apply(change);
            prop_assert_eq!(&again, &after, "repeating {:?} changed something", change);
            prop_assert_eq!(repeated, outcome);
            for node in after.nodes.values() {
                let store = owner.entry(node.replica).or_insert_with(|| node.store_id.clone());
                prop_assert_eq!(store, &node.store_id, "an id went to another disk");
                let was = before.nodes.get(&node.replica).map(|node| node.state);
                prop_assert!(was != Some(NodeState::Removed) || node.state == NodeState::Removed);
            }
            let living: Vec<_> = after.nodes.values().filter(|n| n.state != NodeState::Removed).collect();
            let names: BTreeSet<_> = living.iter().map(|node| &node.name).collect();
            prop_assert_eq!(names.len(), living.len(), "a name is borne twice");
            prop_assert!(living.iter().any(|node| node.state == NodeState::Active));
            check_serving_replicas(&before, change, &after)?;
            state = after;
        }
    }
}
