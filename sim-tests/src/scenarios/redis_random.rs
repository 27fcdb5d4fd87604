//! The random plan of a seed, with Redis clients beside its gRPC clients.

use super::{Scenario, Scene};
use crate::plan::draw;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "redis-random",
    sentence: "Redis clients take part in the random plan of the seed, under every kind of fault",
    scene: Scene::Drawn(draw),
};
