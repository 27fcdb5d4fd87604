//! The builder API in which scenarios are written.

mod cast;
mod users;

use std::ops::Range;

use sojourn_node::env::{Rng, SeedableRng, StdRng};

use crate::plan::{
    Action, Consistency, Cut, Durability, Fault, Level, NodeId, PLAN_VERSION, Plan, PlannedFault,
    PlannedOperation, SessionId, Shape, Shows, Token,
};

/// The default duration of a scenario's chaos phase.
const LASTS_S: u64 = 60;

/// Builds a scenario's plan, using a seeded random number generator for its times and targets.
pub(super) struct Story {
    rng: StdRng,
    plan: Plan,
}

impl Story {
    /// Starts a plan with the default three-region cluster, and no requests or faults.
    pub(super) fn new(name: &str, seed: u64, level: Level) -> Self {
        // Mix in the name, so that different scenarios make different random choices for the same seed.
        let mut rng = StdRng::seed_from_u64(seed ^ xxhash_rust::xxh3::xxh3_64(name.as_bytes()));
        let shape = cast::shape(&mut rng, level);
        let plan = Plan {
            version: PLAN_VERSION,
            seed,
            level,
            scenario: Some(name.to_owned()),
            shape,
            chaos_ms: LASTS_S * 1_000,
            converge_ms_max: cast::CONVERGE_MS_MAX,
            operations: Vec::new(),
            faults: Vec::new(),
        };
        Self { rng, plan }
    }

    /// Returns the cluster's shape and settings for modification.
    pub(super) fn settings(&mut self) -> &mut Shape {
        &mut self.plan.shape
    }

    /// Reduces the cluster to two regions. The first has `nodes` nodes, and the second has one.
    pub(super) fn one_main_region(&mut self, nodes: u16, replicas: u32) {
        let shape = self.settings();
        shape.regions.truncate(2);
        shape.regions[0].nodes = nodes;
        shape.regions[1].nodes = 1;
        shape.replicas_per_region = replicas;
        shape.clock_offsets_ms.truncate(usize::from(nodes) + 1);
    }

    /// Makes the replication logs so small that a returning node needs a state transfer.
    pub(super) fn short_logs(&mut self) {
        let shape = self.settings();
        shape.block_bytes_max = 1 << 10;
        shape.log_disk_bytes_max = 4 << 10;
    }

    /// Returns a random number in `range`, or the start of the range if it is empty.
    pub(super) fn draw(&mut self, range: Range<u64>) -> u64 {
        if range.is_empty() { range.start } else { self.rng.random_range(range) }
    }

    /// Returns one of the two values at random.
    pub(super) fn either<T>(&mut self, one: T, other: T) -> T {
        if self.draw(0..2) == 0 { one } else { other }
    }

    /// Chooses at random whether a network partition drops or delays messages.
    pub(super) fn any_cut(&mut self) -> Cut {
        self.either(Cut::Drop, Cut::Hold)
    }

    /// Returns the index of a random region.
    pub(super) fn any_region(&mut self) -> u16 {
        self.draw(0..self.plan.shape.regions.len() as u64) as u16
    }

    /// Returns the index of a random region other than `region`.
    pub(super) fn another_region(&mut self, region: u16) -> u16 {
        let regions = self.plan.shape.regions.len() as u16;
        (region + 1 + self.draw(0..u64::from(regions) - 1) as u16) % regions
    }

    /// Returns a random node from the initial cluster.
    pub(super) fn any_node(&mut self) -> NodeId {
        NodeId(self.draw(0..u64::from(self.plan.shape.nodes())) as u16)
    }

    /// Iterates over the initial nodes of a region.
    pub(super) fn nodes_of(&self, region: u16) -> impl Iterator<Item = NodeId> + '_ {
        self.plan.shape.placed().filter(move |(_, of)| *of == usize::from(region)).map(|(node, _)| node)
    }

    /// Returns the index of the region that contains `node`.
    pub(super) fn region_of(&self, node: NodeId) -> u16 {
        let found = self.plan.shape.placed().find(|(at, _)| *at == node);
        found.map_or(0, |(_, region)| region as u16)
    }

    /// Returns a random node in `region`.
    pub(super) fn any_node_of(&mut self, region: u16) -> NodeId {
        let nodes: Vec<NodeId> = self.nodes_of(region).collect();
        nodes[self.draw(0..nodes.len() as u64) as usize]
    }

    /// Returns all initial nodes in random order.
    pub(super) fn nodes_shuffled(&mut self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.plan.shape.placed().map(|(node, _)| node).collect();
        for last in (1..nodes.len()).rev() {
            let other = self.draw(0..last as u64 + 1) as usize;
            nodes.swap(last, other);
        }
        nodes
    }

    /// Returns a random client in `region`.
    pub(super) fn any_client_of(&mut self, region: u16) -> u16 {
        let regions = self.plan.shape.regions.len() as u16;
        // Clients are assigned to regions round-robin: client `c` is in region `c % regions`.
        let there = (self.plan.shape.clients.saturating_sub(region + 1) / regions) + 1;
        region + regions * self.draw(0..u64::from(there)) as u16
    }

    /// Stalls the messages from a random node in `from_region` to a random node in `to_region`, between the
    /// given times.
    pub(super) fn clogs_between(&mut self, here: u16, there: u16, from_ms: u64, until_ms: u64) {
        let (from, to) = (self.any_node_of(here), self.any_node_of(there));
        self.at_ms(from_ms).until_ms(until_ms).goes_wrong(Fault::Clog { from, to });
    }

    /// Starts a step at a random time within the given range of seconds.
    pub(super) fn between_s(&mut self, seconds: Range<u64>) -> Moment<'_> {
        let at_ms = self.draw(seconds.start * 1_000..seconds.end * 1_000);
        self.at_ms(at_ms)
    }

    /// Starts a step at a fixed time, measured from the start of the chaos phase.
    pub(super) fn at_ms(&mut self, at_ms: u64) -> Moment<'_> {
        Moment { story: self, at_ms, lasts_ms: 0 }
    }

    /// Returns the finished plan, with its operations and faults sorted by time.
    pub(super) fn told(mut self) -> Plan {
        self.plan.operations.sort_by_key(|call| call.at_ms);
        self.plan.faults.sort_by_key(|planned| planned.at_ms);
        self.plan
    }
}

/// A scenario step that has a start time. Its methods complete it as a fault or a request.
pub(super) struct Moment<'a> {
    story: &'a mut Story,
    at_ms: u64,
    lasts_ms: u64,
}

impl Moment<'_> {
    /// Sets the step's duration to a random value within the given range of seconds.
    pub(super) fn for_s(mut self, seconds: Range<u64>) -> Self {
        self.lasts_ms = self.story.draw(seconds.start * 1_000..seconds.end * 1_000);
        self
    }

    /// Sets the step's duration so that it ends at `end_ms`.
    pub(super) fn until_ms(mut self, end_ms: u64) -> Self {
        self.lasts_ms = end_ms.saturating_sub(self.at_ms);
        self
    }

    /// Adds a fault to the plan. The fault is shortened if it would outlast the chaos phase.
    pub(super) fn goes_wrong(self, fault: Fault) {
        let room_ms = (self.story.plan.chaos_ms - 1).saturating_sub(self.at_ms);
        let lasts_ms = self.lasts_ms.min(room_ms);
        self.story.plan.faults.push(PlannedFault { at_ms: self.at_ms, lasts_ms, fault });
    }

    /// Adds a synced `LOCAL_ONE` request that carries the client's own causal token.
    pub(super) fn client_calls(self, client: u16, session: SessionId, action: Action) {
        self.called(client, session, action, |call| {
            call.durability = Durability::Synced;
            call.token = Token::Own;
            call.timeout_ms = 3_000;
        });
    }

    /// Adds a request with the given consistency level and no causal token.
    pub(super) fn client_asks(
        self,
        client: u16,
        session: SessionId,
        action: Action,
        consistency: Consistency,
    ) {
        self.called(client, session, action, |call| call.consistency = consistency);
    }

    /// Adds a request that waits up to `timeout_ms` for all replicas.
    pub(super) fn client_waits(self, client: u16, session: SessionId, action: Action, timeout_ms: u64) {
        self.called(client, session, action, |call| {
            call.consistency = Consistency::All;
            call.timeout_ms = timeout_ms;
        });
    }

    /// Adds a read that presents the session's previous ID instead of its newest one.
    pub(super) fn client_replays(self, client: u16, session: SessionId) {
        self.called(client, session, Action::Read, |call| call.shows = Shows::Before);
    }

    /// Adds a request that presents the session's original ID, with the newest causal token that any client
    /// has received.
    pub(super) fn client_shows_first_id(self, client: u16, session: SessionId, action: Action) {
        self.called(client, session, action, |call| (call.token, call.shows) = (Token::Newest, Shows::First));
    }

    fn called(
        self,
        client: u16,
        session: SessionId,
        action: Action,
        say: impl FnOnce(&mut PlannedOperation),
    ) {
        let mut call = PlannedOperation {
            at_ms: self.at_ms,
            client,
            session,
            action,
            consistency: Consistency::LocalOne,
            durability: Durability::Buffered,
            token: Token::None,
            shows: Shows::Newest,
            repeated: false,
            timeout_ms: 1_000,
        };
        say(&mut call);
        self.story.plan.operations.push(call);
    }
}
