//! Generates the admission workload from a plan's seed, nodes and network partitions.

use super::super::admission::{
    AdmissionAction, AdmissionRace, AdmissionStep, LoginSource, Logout, PREVIOUS_CLUSTER, RaceSession,
};
use super::super::{NodeId, Plan, SimulationDetailLevel};
use super::rng::{PlanRng, RngStream};

/// The last plan version without the admission workload. It differs from the next one in nothing else.
pub const PLAN_VERSION_WITHOUT_ADMISSION: u32 = 6;
/// The scenario name under which a saved random plan keeps all of its workloads.
pub const ALL_WORKLOADS_SCENARIO: &str = "redis-grpc-and-admission";

const RACE_COUNT: usize = 6;
/// How many of the races start together with a network partition, if the plan has that many.
const PARTITIONED_RACES_MAX: usize = 2;
const TYPICAL_RACE_DURATION_MS: u64 = 12_000;
/// Longer than the clock skew, so that timestamps order the writes of the two clusters.
const REBUILD_DURATION_MS: u64 = 1_500;
/// Long enough for a namespace logout, or an adoption that waits for an unreachable replica.
const SLOW_REQUEST_MS: u64 = 1_200;
const LOGGED_OUT_USER: u8 = 0;
const BYSTANDER: u8 = 1;

/// Returns whether a plan adopts and restores sessions while their users log out.
#[must_use]
pub fn has_admission_workload(plan: &Plan) -> bool {
    plan.level == SimulationDetailLevel::FullStack
        && plan.version > PLAN_VERSION_WITHOUT_ADMISSION
        && plan.scenario.as_ref().is_none_or(|name| name == ALL_WORKLOADS_SCENARIO)
}

/// Each race has its own random number generator, so removing a fault from a plan changes only start times.
pub(crate) fn generate_admission_races(plan: &Plan) -> Vec<AdmissionRace> {
    let partitions = plan.faults.iter().filter(|planned| planned.fault.class().is_network_partition());
    let mut partition_starts_ms = partitions.map(|planned| planned.start_at_ms).take(PARTITIONED_RACES_MAX);
    let generate = |number| {
        let seed = plan.seed ^ ((number as u64) << 32);
        let mut rng = PlanRng::new(plan.version, seed, plan.level, RngStream::Admission);
        let random_ms =
            rng.sample_uniform(0, plan.chaos_duration_ms.saturating_sub(TYPICAL_RACE_DURATION_MS));
        let nodes: Vec<_> = plan.shape.nodes_with_regions().map(|(node, _)| node).collect();
        let generator = RaceGenerator {
            race: AdmissionRace { number, ..AdmissionRace::default() },
            now_ms: partition_starts_ms.next().unwrap_or(random_ms),
            home_node: rng.pick_or(&nodes, NodeId(0)),
            nodes,
            is_in_previous_cluster: rng.gen_bool_with_percent_chance(45),
            has_switched: false,
            rng,
        };
        generator.generate()
    };
    (0..RACE_COUNT).map(generate).collect()
}

struct RaceGenerator {
    rng: PlanRng,
    race: AdmissionRace,
    now_ms: u64,
    nodes: Vec<NodeId>,
    /// Receives most requests. Under faults, the oracle can order only the requests to one node.
    home_node: NodeId,
    is_in_previous_cluster: bool,
    has_switched: bool,
}

impl RaceGenerator {
    fn generate(mut self) -> AdmissionRace {
        use LoginSource::{Contested, Native, Proven, Unproven};

        for source in [Native, Proven, Unproven] {
            self.add_session(Some(LOGGED_OUT_USER), source);
        }
        let others = [
            (Some(BYSTANDER), Unproven),
            (Some(BYSTANDER), Native),
            (Some(BYSTANDER), Contested),
            (None, Unproven),
        ];
        if let Some((user, source)) = self.rng.pick(&others) {
            self.add_session(user, source);
        }
        if self.rng.gen_bool_with_percent_chance(50) {
            self.switch_stores();
        }
        self.add_among_loads(3, Vec::new());
        self.add_step(AdmissionAction::Export { backup: 0 });

        // If the cluster is rebuilt now, the logout is only in the new one. Otherwise, it is only in the second backup.
        if self.rng.gen_bool_with_percent_chance(40) {
            self.leave_previous_cluster();
        }
        let logout = self.pick_logout();
        self.add_among_loads(2, vec![logout, AdmissionAction::Restore { backup: 0 }]);
        self.now_ms += SLOW_REQUEST_MS;
        self.add_step(AdmissionAction::Export { backup: 1 });
        self.leave_previous_cluster();

        // These logins follow the logout, so neither it nor its restored copy may end them.
        self.add_session(Some(LOGGED_OUT_USER), Native);
        if !self.has_switched {
            let user = self.rng.gen_bool_with_percent_chance(85).then_some(LOGGED_OUT_USER);
            self.add_session(user, Proven);
            self.switch_stores();
        }
        if self.race.number.is_multiple_of(2) {
            self.adopt_all_sessions();
        }
        let mut actions =
            vec![AdmissionAction::Restore { backup: 0 }, AdmissionAction::Restore { backup: 1 }];
        if self.rng.gen_bool_with_percent_chance(35) {
            actions.push(self.pick_logout());
        }
        self.add_among_loads(6, actions);
        self.add_among_loads(3, Vec::new());
        self.race
    }

    /// Users return before the operator restores the backups. Random loads alone rarely produce that order.
    fn adopt_all_sessions(&mut self) {
        for &session in self.race.sessions.iter().filter(|session| session.source != LoginSource::Native) {
            let action = AdmissionAction::Adopt(session);
            self.race.steps.push(AdmissionStep { at_ms: self.now_ms, node: self.home_node, action });
        }
        self.now_ms += SLOW_REQUEST_MS;
    }

    fn switch_stores(&mut self) {
        self.has_switched = true;
        self.race.switch_at_ms = self.now_ms;
    }

    fn leave_previous_cluster(&mut self) {
        if std::mem::take(&mut self.is_in_previous_cluster) {
            self.now_ms += REBUILD_DURATION_MS;
        }
    }

    fn add_session(&mut self, user: Option<u8>, source: LoginSource) {
        let session = RaceSession { number: self.race.sessions.len() as u8, user, source };
        self.race.sessions.push(session);
        if session.has_login_step() {
            self.add_step(AdmissionAction::LogIn(session));
        }
    }

    /// Schedules `actions` and `load_count` loads of sessions, in random order.
    fn add_among_loads(&mut self, load_count: usize, mut actions: Vec<AdmissionAction>) {
        actions.extend((0..load_count).filter_map(|_| self.pick_load()));
        while let Some(last) = actions.len().checked_sub(1) {
            let index = self.rng.sample_uniform(0, last as u64) as usize;
            self.add_step(actions.swap_remove(index));
        }
    }

    fn add_step(&mut self, action: AdmissionAction) {
        let node = if self.is_in_previous_cluster {
            PREVIOUS_CLUSTER
        } else if self.rng.gen_bool_with_percent_chance(65) {
            self.home_node
        } else {
            self.rng.pick_or(&self.nodes, self.home_node)
        };
        self.race.steps.push(AdmissionStep { at_ms: self.now_ms, node, action });
        let overlaps_next = self.rng.gen_bool_with_percent_chance(20);
        self.now_ms +=
            if overlaps_next { self.rng.sample_uniform(0, 20) } else { self.rng.sample_uniform(100, 700) };
    }

    fn pick_load(&mut self) -> Option<AdmissionAction> {
        use AdmissionAction::{Adopt, Check, Get};

        let session = self.rng.pick(&self.race.sessions)?;
        match (session.source, self.has_switched) {
            (LoginSource::Native, _) | (LoginSource::Contested, false) => Some(Get(session)),
            (LoginSource::Contested, true) => {
                Some(Adopt(RaceSession { user: self.rng.pick(&[LOGGED_OUT_USER, BYSTANDER]), ..session }))
            }
            (_, false) => Some(Check(session)),
            // The sweep before a rollback checks sessions after the switch time.
            (_, true) => {
                self.rng.pick_weighted(&[(Adopt(session), 6), (Get(session), 1), (Check(session), 1)])
            }
        }
    }

    fn pick_logout(&mut self) -> AdmissionAction {
        let user = LOGGED_OUT_USER;
        let own: Vec<_> =
            self.race.sessions.iter().copied().filter(|session| session.user == Some(user)).collect();
        let mut logouts =
            vec![(Logout::Global { user }, 1), (Logout::Erasure { user }, 1), (Logout::Namespace, 1)];
        if let Some(session) = self.rng.pick(&own) {
            logouts.extend([(Logout::Revoke(session), 2), (Logout::OtherDevices { user, kept: session }, 1)]);
        }
        AdmissionAction::LogOut(self.rng.pick_weighted(&logouts).unwrap_or(Logout::Namespace))
    }
}
