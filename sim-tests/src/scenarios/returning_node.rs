//! Users log out while a node is down or paused, and clients read those sessions at the moment it returns
//! (I32).

use super::story::Story;
use super::{Scenario, Scene};
use crate::plan::{Action, Consistency, Fault, Level, Plan};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "returning-node",
    sentence: "A node returns from a power loss or a pause. It must not serve sessions that were revoked in \
               the meantime.",
    scene: Scene::Drawn(plan),
};

fn plan(seed: u64, level: Level) -> Plan {
    let mut story = Story::new(SCENARIO.name, seed, level);
    story.one_main_region(3, 3);
    story.users_work_throughout();
    let node = story.any_node_of(0);
    let fault = story.either(Fault::PowerLoss { node, torn: false }, Fault::Pause { node });
    let back_ms = story.draw(25_000..30_000);
    story.between_s(5..8).until_ms(back_ms).goes_wrong(fault);
    for number in 0..12 {
        let (session, client) = (story.session_of(0), story.any_client_of(0));
        story.between_s(12..16).client_calls(client, session, Action::Revoke);
        for round in 0..10 {
            let (client, at_ms) = (story.any_client_of(0), back_ms - 20 + number + 12 * round);
            story.at_ms(at_ms).client_asks(client, session, Action::Read, Consistency::LocalOne);
        }
    }
    story.told()
}
