use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;
use crate::session::Partition;

fn node(replica: u16, region: &str, weight: u32) -> LayoutNode {
    LayoutNode { replica: ReplicaId(replica), region: region.to_owned(), weight, zone: String::new() }
}

fn nodes_in_region(replicas: std::ops::Range<u16>, region: &str) -> Vec<LayoutNode> {
    replicas.map(|replica| node(replica, region, 1)).collect()
}

fn partitions_per_node(layout: &Layout, region: &str) -> BTreeMap<ReplicaId, usize> {
    let mut load = BTreeMap::new();
    for partition in layout.replicas_per_session_partition() {
        for replica in &partition[region] {
            *load.entry(*replica).or_default() += 1;
        }
    }
    load
}

#[test]
fn fixed_point_logarithm_matches_floating_point() {
    for hash in [1, 2, 3, 1 << 20, u64::MAX / 3, u64::MAX / 2, u64::MAX - 5, 0x1234_5678_9abc_def0] {
        let exact = 64.0 - (hash as f64).log2();
        let ours = minus_log2(hash) as f64 / (1u64 << LOG2_FRACTION_BITS) as f64;
        assert!((exact - ours).abs() < 1e-6, "{hash}: {ours} instead of {exact}");
    }
}

/// Different releases must compute the same layout, so the expected result must never change.
#[test]
fn layout_is_stable_across_releases() {
    let layout = Layout::compute(1, 4, 2, &nodes_in_region(1..6, "eu"));
    let placed: Vec<Vec<u16>> = layout
        .replicas_per_session_partition()
        .map(|p| p["eu"].iter().map(|replica| replica.0).collect())
        .collect();
    assert_eq!(placed, EXPECTED_LAYOUT);
}

const EXPECTED_LAYOUT: [[u16; 2]; 4] = [[1, 3], [5, 4], [5, 3], [1, 5]];

#[test]
fn equal_weights_spread_partitions_evenly() {
    let load = partitions_per_node(&Layout::compute(1, 4096, 3, &nodes_in_region(1..9, "eu")), "eu");
    let fair = 4096.0 * 3.0 / 8.0;
    for (replica, partitions) in load {
        let ratio = partitions as f64 / fair;
        assert!((0.9..1.1).contains(&ratio), "replica {replica} has {ratio} of its share");
    }
}

#[test]
fn first_replicas_are_distributed_by_weight() {
    let nodes = [node(1, "eu", 1), node(2, "eu", 2), node(3, "eu", 5)];
    let load = partitions_per_node(&Layout::compute(1, 8192, 1, &nodes), "eu");
    for (replica, share) in [(1, 1.0), (2, 2.0), (3, 5.0)] {
        let ratio = load[&ReplicaId(replica)] as f64 / (8192.0 * share / 8.0);
        assert!((0.9..1.1).contains(&ratio), "replica {replica} has {ratio} of its share");
    }
}

fn any_nodes() -> impl Strategy<Value = Vec<LayoutNode>> {
    prop::collection::btree_map(1u16..60, (0usize..3, 1u32..5), 1..20).prop_map(|nodes| {
        let regions = ["ap", "eu", "us"];
        nodes.into_iter().map(|(replica, (region, weight))| node(replica, regions[region], weight)).collect()
    })
}

proptest! {
    #[test]
    fn each_partition_has_distinct_replicas_in_every_region(nodes in any_nodes(), replicas in 1u32..6) {
        let layout = Layout::compute(1, 64, replicas, &nodes);
        prop_assert_eq!(layout.partitions.len(), 65);
        for replicas in layout.replicas_for_reads(Partition::global(64)).unwrap().values() {
            prop_assert!(nodes.iter().all(|n| layout.partitions[64][&n.region].contains(&n.replica)));
            prop_assert!(!replicas.is_empty());
        }
        for partition in layout.replicas_per_session_partition() {
            for (region, placed) in partition {
                let there: BTreeSet<_> =
                    nodes.iter().filter(|n| n.region == *region).map(|n| n.replica).collect();
                prop_assert_eq!(placed.len(), there.len().min(replicas as usize));
                prop_assert_eq!(placed.iter().collect::<BTreeSet<_>>().len(), placed.len());
                prop_assert!(placed.iter().all(|replica| there.contains(replica)));
            }
        }
    }

    #[test]
    fn the_order_of_nodes_does_not_matter(nodes in any_nodes().prop_shuffle()) {
        let mut sorted = nodes.clone();
        sorted.sort_by_key(|node| node.replica);
        prop_assert_eq!(Layout::compute(1, 32, 3, &nodes), Layout::compute(1, 32, 3, &sorted));
    }

    #[test]
    fn removing_a_node_moves_only_its_partitions(nodes in any_nodes(), leaver in any::<prop::sample::Index>()) {
        let gone = nodes[leaver.index(nodes.len())].replica;
        let rest: Vec<_> = nodes.iter().filter(|node| node.replica != gone).cloned().collect();
        let (before, after) = (Layout::compute(1, 64, 3, &nodes), Layout::compute(2, 64, 3, &rest));
        for (old, new) in before.partitions.iter().zip(&after.partitions) {
            for (region, replicas) in old {
                let kept: Vec<_> = replicas.iter().copied().filter(|replica| *replica != gone).collect();
                let now = new.get(region).cloned().unwrap_or_default();
                prop_assert_eq!(&now[..kept.len()], &kept[..]);
                if kept.len() == replicas.len() {
                    prop_assert_eq!(now, kept);
                }
            }
        }
    }
}

#[test]
fn losing_one_of_three_zones_leaves_every_partition_its_quorum() {
    let zone = |replica: u16| replica % 3;
    let without_quorum = |nodes: &[LayoutNode]| {
        let layout = Layout::compute(1, 256, 3, nodes);
        let lost =
            |replicas: &&RegionReplicas| replicas["eu"].iter().filter(|it| zone(it.0) == 0).count() > 1;
        layout.replicas_per_session_partition().filter(lost).count()
    };
    for count in [3, 4, 6, 7, 20] {
        let zoned = |replica| LayoutNode { zone: zone(replica).to_string(), ..node(replica, "eu", 1) };
        assert_eq!(without_quorum(&(1..=count).map(zoned).collect::<Vec<_>>()), 0, "{count} nodes");
    }
    assert!(without_quorum(&(1..=6).map(|replica| node(replica, "eu", 1)).collect::<Vec<_>>()) > 30);
}
