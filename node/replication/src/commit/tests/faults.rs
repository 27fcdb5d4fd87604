//! Tests the outcome of a commit under particular faults, including those that the model leaves out.

use super::region::{BOTH_KEYS, IDS, Region};

fn written(region: &Region) -> [u8; 3] {
    assert!(region.is_finished_everywhere());
    IDS.map(|id| region.node(id).log.written)
}

/// Returns a region in which every node has staged node 3's intent.
fn staged_everywhere(needs_sync: bool) -> Region {
    let mut region = Region::new(needs_sync);
    region.submit(3);
    region.deliver(3, 1);
    region.deliver(3, 2);
    assert!(IDS.into_iter().all(|id| region.node(id).is_blocked));
    region
}

#[test]
fn a_commit_without_faults_needs_no_new_set() {
    let mut region = staged_everywhere(false);
    region.run();
    assert!(region.is_answered);
    assert_eq!((written(&region), region.set_of(1).number), ([BOTH_KEYS; 3], 1));
}

#[test]
fn the_others_finish_a_commit_that_one_of_them_has_staged() {
    let mut region = Region::new(false);
    region.submit(3);
    region.deliver(3, 2);
    region.isolate(3);
    region.run();
    assert_eq!(
        [1, 2].map(|id| (region.node(id).log.written, region.node(id).is_blocked)),
        [(BOTH_KEYS, false); 2]
    );
}

#[test]
fn a_returning_node_drops_an_intent_that_the_others_never_saw() {
    for is_minority_allowed in [false, true] {
        let mut region = Region::new(false);
        region.is_minority_allowed = is_minority_allowed;
        region.submit(1);
        region.isolate(1);
        region.run();
        assert_eq!(region.is_serving(1), is_minority_allowed);
        region.connect(1);
        region.run();
        assert_eq!(written(&region), [0; 3]);
    }
}

#[test]
fn a_serving_minority_finishes_an_intent_that_the_majority_may_have_applied() {
    let mut region = staged_everywhere(false);
    region.is_minority_allowed = true;
    region.isolate(1);
    region.run();
    assert!(IDS.into_iter().all(|id| region.is_serving(id) && region.node(id).log.written == BOTH_KEYS));
}

#[test]
fn returning_nodes_drop_an_intent_without_which_a_minority_has_served() {
    for (coordinator, holder) in [(3, 1), (1, 2)] {
        let mut region = Region::new(false);
        region.submit(coordinator);
        region.deliver(coordinator, holder);
        // Nodes 1 and 2 are paused, so they form no set.
        IDS.into_iter().for_each(|id| region.isolate(id));
        region.propose(3, &[3]);
        IDS.into_iter().for_each(|id| region.connect(id));
        region.run();
        assert_eq!(written(&region), [0; 3], "coordinator {coordinator}");
    }
}

#[test]
fn a_coordinator_in_a_minority_finishes_an_intent_that_its_last_majority_has_kept() {
    let mut region = staged_everywhere(false);
    region.is_minority_allowed = true;
    region.isolate(2);
    region.propose(1, &[1, 3]);
    // The response to the intent, and then the holdings.
    (0..2).for_each(|_| region.deliver(1, 3));
    region.isolate(3);
    region.run();
    assert!(region.is_serving(3));
    assert_eq!(region.node(3).log.written, BOTH_KEYS);
}

#[test]
fn a_synced_commit_that_one_owner_has_published_survives_a_power_loss_of_the_region() {
    let mut region = staged_everywhere(true);
    IDS.into_iter().for_each(|id| region.finish_task(id));
    region.deliver(1, 3);
    region.deliver(2, 3);
    region.deliver(3, 1);
    region.finish_task(1);
    IDS.into_iter().for_each(|id| region.restart(id));
    assert_eq!(IDS.map(|id| region.node(id).log.written), [0b01, 0, 0b01]);
    IDS.into_iter().for_each(|id| region.connect(id));
    region.run();
    assert_eq!(written(&region), [BOTH_KEYS; 3]);
}
