//! Tests that a region agrees on one set after its faults end, although its nodes' reports cross on the links.

use std::time::Duration;

use sojourn_base::env::{Rng, SeedableRng, StdRng};

use super::region::{Region, nodes};

const LATENCY: Duration = Duration::from_millis(25);

fn run(region: &mut Region, steps: u32) {
    for _ in 0..steps {
        region.pass(LATENCY, &[]);
        region.deliver_while(|_, _, age| age >= LATENCY);
    }
}

fn has_settled(region: &Region) -> bool {
    region
        .ids()
        .map(|id| &region.node(id).machine)
        .all(|machine| *machine.members() == nodes(region.ids()) && region.now < machine.leased_until())
}

#[test]
fn region_settles_after_any_network_partition() {
    let mut unsettled = Vec::new();
    for seed in 0..40 {
        let mut rng = StdRng::seed_from_u64(seed);
        let size = rng.random_range(3..=5);
        let mut region = Region::with_replicas(size, rng.random_range(2..=3), rng.random());
        for _ in 0..rng.random_range(1..=3) {
            let side: Vec<u16> = region.ids().filter(|_| rng.random()).collect();
            for other in region.ids().filter(|id| !side.contains(id)) {
                side.iter().for_each(|id| region.disconnect(*id, other));
            }
            run(&mut region, rng.random_range(20..100));
            for id in region.ids() {
                region.ids().for_each(|other| region.connect(id, other));
                run(&mut region, rng.random_range(0..4));
            }
        }
        let does_settle = (0..100).any(|_| {
            run(&mut region, 4);
            has_settled(&region)
        });
        if !does_settle {
            unsettled.push(seed);
        }
    }
    assert!(unsettled.is_empty(), "seeds {unsettled:?}");
}
