//! Redis clients use a region that has more nodes than replicas, so that some nodes forward commands.
//!
//! Only one node at a time loses power or is paused, so the region must behave like a single Redis server
//! throughout.

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "redis-failover",
    sentence: "The four nodes of a region crash and pause in turn. Redis commands must stay atomic and lose \
               no writes.",
    scene: Scene::Drawn(plan),
};

const NODES: u16 = 4;
const REPLICAS: u32 = 3;
const FAULTS: u64 = 9;
const FAULT_INTERVAL_MS: u64 = 6_000;

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    story.one_main_region(NODES, REPLICAS);
    story.users_work_throughout();
    for number in 0..FAULTS {
        let start_ms = 3_000 + number * FAULT_INTERVAL_MS;
        let end_ms = start_ms + story.draw(1_200..2_500);
        let node = story.any_node_of(0);
        let fault = match number % 3 {
            0 => Fault::PowerLoss { node, torn: false },
            1 => Fault::Pause { node },
            _ => {
                let cut = story.any_cut();
                story.either(Fault::RegionCut { region: 0, cut }, Fault::Pause { node })
            }
        };
        story.at_ms(start_ms).until_ms(end_ms).goes_wrong(fault);
    }
    story.told()
}
