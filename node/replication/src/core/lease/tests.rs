//! Tests leases in a region of three nodes, with random message delays and paused nodes.

use sojourn_base::env::Rng;
use sojourn_model::session::epoch::covers;

use super::*;
use crate::ReplicationConfig;
use crate::core::Event;
use crate::core::harness::{Net, layout, origin};

const NODES: [u16; 3] = [1, 2, 3];
const PARTITION: Partition = Partition(0);

fn region(seed: u64) -> Net {
    cluster(seed, &[3])
}

fn cluster(seed: u64, regions: &[u16]) -> Net {
    let mut net = Net::new(seed, regions, &ReplicationConfig::default());
    net.connect_all();
    for node in NODES {
        net.event(node, Event::Serving(true));
    }
    use_for(&mut net, Duration::from_secs(1));
    net
}

fn want_leases(net: &mut Net) {
    for node in NODES {
        if !net.stuck.contains(&node) {
            net.event(node, Event::LeasesWanted);
        }
    }
}

fn use_for(net: &mut Net, time: Duration) {
    want_leases(net);
    net.run_for(time);
    net.settle();
}

/// Returns the nodes that may currently write to the partition, including paused nodes that could resume at
/// any moment.
fn writers(net: &Net) -> Vec<u16> {
    let may_write = |node: &u16| {
        let state = net.nodes[node].core.lease_state();
        net.now < state.write_until && state.claimants.first() == Some(&ReplicaId(*node))
    };
    NODES.into_iter().filter(may_write).collect()
}

fn readers(net: &Net) -> Vec<u16> {
    NODES.into_iter().filter(|node| net.now < net.nodes[node].core.lease_state().read_until).collect()
}

#[test]
fn the_next_replica_takes_over_from_a_paused_owner_and_hands_back() {
    let mut net = region(1);
    assert_eq!((writers(&net), readers(&net)), (vec![1], vec![1, 2, 3]));
    net.stuck = vec![1];
    use_for(&mut net, Duration::from_secs(1));
    assert_eq!((writers(&net), readers(&net)), (vec![2], vec![2, 3]));
    net.stuck.clear();
    use_for(&mut net, Duration::from_secs(1));
    assert_eq!((writers(&net), readers(&net)), (vec![1], vec![1, 2, 3]));
}

#[test]
fn a_layout_that_changes_only_another_region_keeps_the_leases() {
    let mut net = cluster(1, &[3, 2]);
    net.learn(1, &layout(9, &[&[1, 2, 3], &[5]]));
    assert_eq!((writers(&net), readers(&net)), (vec![1], vec![1, 2, 3]));
    // The other two nodes still have the old layout.
    use_for(&mut net, Duration::from_secs(1));
    assert_eq!((writers(&net), readers(&net)), (vec![1], vec![1, 2, 3]));
}

#[test]
fn a_new_order_of_replicas_voids_the_leases() {
    let mut net = region(1);
    net.learn(2, &layout(9, &[&[2, 1, 3]]));
    assert_eq!(readers(&net), [1, 3]);
    for _ in 0..100 {
        use_for(&mut net, Duration::from_millis(10));
        let may_write = |node: u16| net.now < net.nodes[&node].core.lease_state().write_until;
        assert!(!(may_write(1) && may_write(2)), "each node is the owner in its own layout");
    }
}

#[test]
fn leases_lapse_without_redis_clients() {
    let mut net = region(1);
    net.run_for(WANTED_FOR + LEASE);
    assert_eq!(readers(&net), [0; 0]);
    use_for(&mut net, Duration::ZERO);
    assert_eq!(readers(&net), NODES);
}

#[test]
fn there_is_one_writer_and_every_reader_holds_the_acknowledged_writes() {
    let mut takeovers = 0;
    for seed in 0..40 {
        let mut net = region(seed);
        let mut unacknowledged = Vec::new();
        let mut acknowledged = VersionVector::new();
        for step in 0..600 {
            if step % 150 == 0 {
                net.stuck = vec![net.rng.random_range(1..=3)];
            } else if step % 150 > 20 && net.rng.random_ratio(1, 50) || step % 150 == 90 {
                net.stuck.clear();
            }
            net.advance(Duration::from_millis(10));
            net.connect_all();
            want_leases(&mut net);
            for _ in 0..net.rng.random_range(0..12) {
                net.deliver_one();
                let writers = writers(&net);
                assert!(writers.len() <= 1, "seed {seed}, step {step}: {writers:?}");
                let writer = writers.into_iter().find(|node| !net.stuck.contains(node));
                if let Some(writer) = writer.filter(|_| net.rng.random_ratio(1, 16)) {
                    net.write(writer, PARTITION.0, 10);
                    unacknowledged.push((writer, net.nodes[&writer].written[&PARTITION], net.now));
                    takeovers += usize::from(writer != 1);
                }
                unacknowledged.retain(|(writer, seq, written_at)| {
                    let awaiting = net.nodes[writer].core.awaiting(PARTITION, *seq, *written_at, net.now);
                    // Treat a write that no other replica has as unacknowledged: it is unreachable while its
                    // writer is paused.
                    let is_waiting = net.now < awaiting.until || !awaiting.is_replicated;
                    if !is_waiting {
                        let seq = acknowledged.get(&origin(*writer)).max(*seq);
                        acknowledged.dots.insert(origin(*writer), seq);
                    }
                    is_waiting
                });
                for reader in readers(&net) {
                    let held = &net.vectors(reader)[&PARTITION];
                    assert!(covers(held, &acknowledged), "seed {seed}, step {step}: node {reader} is stale");
                }
            }
        }
    }
    assert!(takeovers > 0, "no schedule changed the owner");
}
