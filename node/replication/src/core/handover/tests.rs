use sojourn_model::placement::Layout;
use sojourn_model::session::Partition;

use crate::ReplicationConfig;
use crate::core::harness::*;

use super::*;

const P: Partition = Partition(0);
const KEPT: Duration = Duration::from_millis(10_000);

/// Builds a cluster of four nodes, in which nodes 1, 2 and 3 are the replicas. The tests then replace node 3
/// with node 4.
fn net(seed: u64) -> Net {
    let config = ReplicationConfig { release_after_ms: 10_000, ..ReplicationConfig::default() };
    let mut net = Net::new(seed, &[4], &config);
    learn(&mut net, &layout(1, &[&[1, 2, 3]]));
    net.connect_all();
    net.write(3, 0, 10);
    net.write(1, 0, 10);
    net.settle();
    net
}

fn learn(net: &mut Net, layout: &Layout) {
    (1..=4).for_each(|node| net.learn(node, layout));
}

fn after() -> Layout {
    layout(2, &[&[1, 2, 4]])
}

fn kept(net: &Net, node: u16) -> Handover {
    net.nodes[&node].core.handover(&net.nodes[&node].log)
}

#[test]
fn what_was_handed_over_is_released_after_a_while() {
    let mut net = net(1);
    learn(&mut net, &layout(1, &[&[1, 2, 3]]).toward(after()));
    net.run_for(KEPT * 3);
    assert_eq!(net.nodes[&3].released, [], "it still serves");
    learn(&mut net, &after());
    assert_eq!(kept(&net, 3).partitions, 1);
    net.run_for(KEPT / 2);
    assert_eq!(kept(&net, 3), Handover { partitions: 1, unconfirmed: 0 });
    assert_eq!(net.nodes[&3].released, []);
    net.run_for(KEPT);
    assert_eq!((kept(&net, 3), &*net.nodes[&3].released), (Handover::default(), &[P][..]));
    assert!(net.have_all(&[1, 2, 4]));
}

#[test]
fn a_replica_that_lost_its_link_may_have_forgotten_and_is_waited_for() {
    let mut net = net(2);
    learn(&mut net, &after());
    for _ in 0..6 {
        net.run_for(KEPT / 2);
        net.cut(2, 3);
        assert_eq!(kept(&net, 3).unconfirmed, 1);
        net.connect(2, 3);
    }
    assert_eq!(net.nodes[&3].released, []);
    net.run_for(KEPT * 2);
    assert_eq!(net.nodes[&3].released, [P]);
}

#[test]
fn a_partition_that_comes_back_is_not_released() {
    let mut net = net(3);
    learn(&mut net, &after());
    net.run_for(KEPT / 2);
    learn(&mut net, &after().toward(layout(3, &[&[1, 2, 3]])));
    net.run_for(KEPT * 3);
    assert_eq!(net.nodes[&3].released, []);
}

#[test]
fn what_no_vector_names_is_transferred_before_the_release() {
    let mut net = net(4);
    learn(&mut net, &after());
    net.run_for(KEPT / 2);
    net.nodes.get_mut(&3).unwrap().log.learn_without_entry(P, 1);
    net.run_for(KEPT);
    assert_eq!(net.nodes[&3].released, []);
    assert_eq!(net.nodes[&1].transferred, [(3, P)]);
    net.run_for(KEPT * 2);
    assert_eq!(net.nodes[&3].released, [P]);
}
