use super::super::harness::*;
use super::*;
use crate::config::ReplicationConfig;

const P: Partition = Partition(0);
const ROUNDS: Duration = Duration::from_secs(12);

fn origins(net: &Net, at: u16) -> Vec<(u16, u32, u64)> {
    let vector = net.nodes[&at].log.vector(P);
    vector.dots.into_iter().map(|(origin, seq)| (origin.replica.0, origin.incarnation, seq)).collect()
}

/// Builds a cluster in which node 2 has written one entry in each of three incarnations.
fn restarted_twice() -> Net {
    let mut net = Net::new(1, &[2, 1], &ReplicationConfig::default());
    net.write(2, 0, 10);
    for _ in 0..2 {
        net.restart(2);
        net.write(2, 0, 10);
    }
    net
}

#[test]
fn earlier_starts_leave_every_vector_once_all_have_them() {
    let mut net = restarted_twice();
    net.connect_all();
    net.run_for(ROUNDS);
    for at in 1..=3 {
        assert_eq!(origins(&net, at), [(0, 0, 2), (2, 3, 1)]);
        assert_eq!(net.nodes[&at].transferred, []);
    }
}

#[test]
fn nothing_is_retired_while_a_member_is_unreachable() {
    let mut net = restarted_twice();
    net.connect(1, 2);
    net.run_for(ROUNDS);
    assert_eq!(origins(&net, 1), [(2, 1, 1), (2, 2, 1), (2, 3, 1)]);
}

#[test]
fn nothing_is_retired_that_a_replica_lacks() {
    let mut net = restarted_twice();
    net.connect(1, 2);
    net.settle();
    net.drops_entries = true;
    net.connect_all();
    net.run_for(ROUNDS);
    assert_eq!(origins(&net, 1).len(), 3);
}

#[test]
fn a_replica_that_has_lost_retired_entries_gets_a_transfer() {
    let mut net = restarted_twice();
    net.connect_all();
    net.run_for(ROUNDS);
    net.nodes.get_mut(&3).unwrap().log = Log::default();
    net.restart(3);
    net.connect_all();
    while net.deliver_one() {
        let is_current = net.now < net.nodes[&3].core.current_until();
        assert!(!is_current || origins(&net, 3) == origins(&net, 1));
    }
    assert_eq!(origins(&net, 3), [(0, 0, 2), (2, 3, 1)]);
}
