use sojourn_model::session::Partition;

use super::super::LocalStorageView;
use super::super::harness::*;
use super::*;
use crate::ReplicationConfig;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Builds two regions of two nodes, in which node 1 wrote three entries and then became unreachable. The
/// first entry reached node `first_to`, the second reached no node, and the third reached node 2.
fn cluster_with_lost_entry(first_to: u16) -> TestCluster {
    let mut net = TestCluster::new(1, &[2, 2], &ReplicationConfig::default());
    net.connect_all();
    net.deliver_all();
    for other in 2..=4 {
        net.disconnect(1, other);
    }
    for _ in 0..3 {
        net.write(1, 0, 10);
    }
    let entry = |net: &TestCluster, seq| net.nodes[&1].engine.entry(Partition(0), origin(1), seq);
    let first = entry(&net, 1);
    let third = entry(&net, 3);
    net.nodes.get_mut(&first_to).unwrap().engine.insert(first);
    net.nodes.get_mut(&2).unwrap().engine.insert(third);
    net
}

fn run_without_writer(net: &mut TestCluster, duration: Duration) {
    let end = net.now + duration;
    while net.now < end {
        for (a, b) in [(2, 3), (2, 4), (3, 4)] {
            net.connect(a, b);
        }
        net.deliver_all();
        net.advance_clock(Duration::from_millis(100));
    }
}

fn contiguous_seq(net: &TestCluster, node_id: u16) -> u64 {
    net.nodes[&node_id].engine.vector(Partition(0)).get(&origin(1))
}

#[test]
fn skips_lost_entry_after_writer_is_removed() {
    for first_to in 2..=4 {
        let mut net = cluster_with_lost_entry(first_to);
        run_without_writer(&mut net, TIMEOUT);
        assert_eq!(contiguous_seq(&net, 2), 1, "the gap must not be skipped while the writer is a member");
        for node in 2..=4 {
            net.notify_removed(node, 1);
        }
        run_without_writer(&mut net, TIMEOUT);
        for node in 2..=4 {
            assert_eq!(contiguous_seq(&net, node), 3, "{node}");
            assert!(net.nodes[&node].engine.holds_any(LogGap {
                partition: Partition(0),
                origin: origin(1),
                first: 3,
                last: 3
            }));
        }
    }
}

#[test]
fn fills_gap_when_writer_reconnects() {
    let mut net = cluster_with_lost_entry(2);
    run_without_writer(&mut net, TIMEOUT);
    assert_eq!(contiguous_seq(&net, 2), 1);
    net.converge(TIMEOUT);
}
