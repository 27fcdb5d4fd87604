//! Tests when a set is replaced by one with the same members.

use std::time::Duration;

use super::region::Region;
use crate::in_sync::Input;

/// Returns the number of the set on which all nodes then agree.
fn run(region: &mut Region) -> u64 {
    for _ in 0..20 {
        region.pass(Duration::from_millis(25), &[]);
        region.deliver_while(|_, _, _| true);
    }
    assert!(region.is_safe());
    assert!(region.ids().all(|id| region.node(id).machine.set() == region.node(1).machine.set()));
    region.node(1).machine.set().number
}

#[test]
fn a_requested_set_has_the_same_members_and_the_requested_number() {
    let mut region = Region::new(3, false);
    region.handle(2, Input::RenewSet { above: 40 });
    assert_eq!((run(&mut region), region.readers()), (41, vec![1, 2, 3]));
    assert_eq!(run(&mut region), 41);
}

#[test]
fn only_pinned_partitions_need_a_new_set_to_move() {
    for pinned in [None, Some(1), Some(2)] {
        let mut region = Region::new(3, false);
        pinned.into_iter().for_each(|id| region.handle(id, Input::PinOwners));
        let before = run(&mut region);
        region.handle(1, Input::Serving(false));
        // The others learn of the withdrawn claim only with their next lease.
        assert_eq!(region.node(1).machine.set().number > before, pinned == Some(1));
        assert_eq!(run(&mut region) > before, pinned.is_some());
        assert_eq!(region.owners(), [2]);
    }
}
