//! Tests for node preference order and partition lookup.

use sojourn_proto::cluster::v1::{Layout, Member, PartitionReplicas};

use super::locator::partition_for_key_prefix;
use super::*;

/// Builds a table with nodes 1 and 2 in `eu`, 3 and 4 in `us`, and 5 in `ap`. Nodes 1, 3 and 5 store the only
/// partition.
fn sample_table(region: &str) -> RoutingTable {
    let nodes = [(1, "eu"), (2, "eu"), (3, "us"), (4, "us"), (5, "ap")].map(|(replica_id, region)| Member {
        replica_id,
        region: region.into(),
        ..Member::default()
    });
    let partitions = vec![PartitionReplicas { replica_ids: vec![3, 1, 5] }];
    let layout =
        Layout { version: 1, partition_count: 1, nodes: nodes.into(), partitions, ..Layout::default() };
    RoutingTable::new(&layout, region)
}

fn replica_ids_by_preference(region: &str, target: RouteTarget, round_robin_offset: usize) -> Vec<usize> {
    // Convert indexes, which start at 0, to replica IDs, which start at 1 in this layout.
    sample_table(region).nodes_by_preference(target, round_robin_offset).map(|index| index + 1).collect()
}

#[test]
fn prefers_local_region_and_replicas_within_it() {
    assert_eq!(replica_ids_by_preference("eu", RouteTarget::SessionKeyPrefix(0), 0), [1, 2, 3, 5, 4]);
    assert_eq!(replica_ids_by_preference("us", RouteTarget::SessionKeyPrefix(9), 0), [3, 4, 1, 5, 2]);
    assert_eq!(replica_ids_by_preference("nowhere", RouteTarget::SessionKeyPrefix(0), 0), [3, 1, 5, 2, 4]);
}

#[test]
fn untargeted_requests_are_spread_over_local_region() {
    assert_eq!(replica_ids_by_preference("eu", RouteTarget::AnyNode, 0)[..2], [1, 2]);
    assert_eq!(replica_ids_by_preference("eu", RouteTarget::AnyNode, 1)[..2], [2, 1]);
    assert_eq!(replica_ids_by_preference("eu", RouteTarget::AnyNode, usize::MAX).len(), 5);
}

#[test]
fn failures_rotate_through_all_nodes() {
    let table = sample_table("eu");
    let target = RouteTarget::SessionKeyPrefix(0);
    let mut tried = Vec::new();
    while tried.len() < 5 {
        tried.push(table.choose_node(target, 0, &tried, |_| 0).unwrap());
    }
    assert_eq!(tried, [0, 1, 2, 4, 3]);
    assert_eq!(
        table.choose_node(target, 0, &tried, |_| 0),
        Some(0),
        "once all nodes are tried, the best must be chosen again"
    );
}

#[test]
fn unhealthy_nodes_are_tried_last() {
    let table = sample_table("eu");
    let target = RouteTarget::SessionKeyPrefix(0);
    assert_eq!(table.choose_node(target, 0, &[], |index| u32::from(index < 2)), Some(2));
    assert_eq!(
        table.choose_node(target, 0, &[], |_| 1),
        Some(0),
        "a node must be chosen even if all are unhealthy"
    );
    assert_eq!(table.choose_node(target, 0, &[], |index| if index == 2 { 1 } else { 5 }), Some(2));
    assert_eq!(RoutingTable::default().choose_node(target, 0, &[], |_| 0), None);
}

#[test]
fn key_prefix_determines_partition() {
    assert_eq!(partition_for_key_prefix(0, 256), 0);
    assert_eq!(partition_for_key_prefix(0xffff, 256), 255);
    assert_eq!(partition_for_key_prefix(0x1200, 256), 0x12);
    assert_eq!(partition_for_key_prefix(0xffff, 65_536), 65_535);
    assert_eq!(partition_for_key_prefix(0xffff, 0), 0);
}

/// Checks a fixed test vector for the locator formula in docs/reference/grpc.md.
#[test]
fn locator_matches_test_vector() {
    assert_eq!(RouteTarget::for_session("shop", "abc"), RouteTarget::SessionKeyPrefix(60_299));
    assert_eq!(
        RouteTarget::for_session("shop", "abc~AAAA"),
        RouteTarget::for_session("shop", "abc"),
        "rotation must not change a session's route"
    );
    assert_ne!(
        RouteTarget::for_session("sho", "pabc"),
        RouteTarget::SessionKeyPrefix(60_299),
        "the hash must separate the namespace from the ID"
    );
}

/// The client and the node must compute the same partition, or requests need an extra forwarding hop.
#[test]
fn client_and_node_compute_same_partition() {
    use sojourn_model::session::Key;
    for number in 0..1_000 {
        let id = format!("session-{number}");
        let RouteTarget::SessionKeyPrefix(leading) = RouteTarget::for_session("shop", &id) else { panic!() };
        let key = Key::derive(&[7; 32], "shop", &id);
        assert_eq!(usize::from(key.partition(256).0), partition_for_key_prefix(leading, 256));
        assert_eq!(key.0[..2], leading.to_be_bytes());
    }
}
