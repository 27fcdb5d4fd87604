//! Adds sessions on which logins, rotations, logouts, pruning and policy changes race.
//!
//! Most races end their session, and the oracle proves more about a short history, so there are many short-lived
//! sessions. They have their own clients and short timeouts, because a queued request would miss its race.

use std::ops::RangeInclusive;

use super::super::{
    Action, CausalTokenChoice, Consistency, Durability, LoginRpc, Plan, PlannedOperation, PlannedPolicy,
    SessionId, SessionIdChoice, SimulationDetailLevel,
};
use super::race_actions::{ExpectedUser, FIELD_COUNT, pick_content_write};
use super::rng::PlanRng;

const CLIENTS_PER_REGION: u16 = 2;

/// How long before the end of the workload the last session starts.
const SESSION_DURATION_MS: u64 = 3_000;

pub(super) fn add_races(plan: &mut Plan, mut rng: PlanRng) {
    let session_count = match plan.level {
        SimulationDetailLevel::Core => rng.sample_uniform(3, 7),
        SimulationDetailLevel::FullStack => rng.sample_uniform(20, 30),
    };
    let user_count = rng.pick_or(&[3, 10, 100], 10);
    let first_client = plan.shape.client_count;
    plan.shape.client_count += CLIENTS_PER_REGION * plan.shape.regions.len() as u16;
    let clients = first_client..=plan.shape.client_count - 1;
    let mut races = RaceGenerator { plan, rng, clients, session: SessionId(0), now_ms: 0 };
    for _ in 0..session_count {
        races.add_contended_session(user_count);
    }
    if races.rng.gen_bool_with_percent_chance(40) {
        races.add_pruned_session(user_count);
    }
    if races.rng.gen_bool_with_percent_chance(35) {
        races.add_policy_changes();
    }
    if races.rng.gen_bool_with_percent_chance(10) {
        races.add_namespace_logout();
    }
    plan.operations.retain(|operation| operation.at_ms < plan.chaos_duration_ms);
    plan.operations.sort_by_key(|operation| operation.at_ms);
}

struct RaceGenerator<'a> {
    plan: &'a mut Plan,
    rng: PlanRng,
    clients: RangeInclusive<u16>,
    /// The session and the time of the next request.
    session: SessionId,
    now_ms: u64,
}

impl RaceGenerator<'_> {
    fn add_contended_session(&mut self, user_count: u64) {
        let mut user = ExpectedUser::pick(&mut self.rng, self.plan.level, user_count);
        let login = user.pick_login(&mut self.rng, LoginRpc::Create);
        let create = self.rng.pick_or(&[login, Action::Create], login);
        let home = self.start_session(create, 0..=self.plan.chaos_duration_ms - SESSION_DURATION_MS);
        for remaining_rounds in (0..self.rng.sample_uniform(2, 5)).rev() {
            self.wait_ms(30, 600);
            let actions = self.pick_round(&user, remaining_rounds == 0);
            self.send_concurrently(home, &actions);
            actions.into_iter().for_each(|action| user.apply(action));
            for _ in 0..self.rng.sample_uniform(1, 4) {
                self.wait_ms(5, 300);
                let read = user.pick_read(&mut self.rng);
                let client = self.pick_client();
                self.send(client, read);
            }
        }
    }

    /// Picks concurrent actions. Those that are likely to end the session mostly come last.
    fn pick_round(&mut self, user: &ExpectedUser, is_last: bool) -> Vec<Action> {
        let rng = &mut self.rng;
        let login = user.pick_login(rng, LoginRpc::Rotate);
        let change = user.pick_identity_change(rng);
        let rival = user.pick_identity_change(rng);
        let logout = user.pick_logout(rng);
        let write = pick_content_write(rng);
        let ending_weight = if is_last { 10 } else { 1 };
        let rounds: [(&[Action], u64); 9] = [
            (&[login], 3),
            (&[change], 4),
            (&[login, login], 4),
            (&[change, write, pick_content_write(rng)], 8),
            (&[change, rival], 2 * ending_weight),
            (&[change, rival, user.pick_identity_change(rng)], ending_weight / 2),
            (&[login, Action::RotateId { grace_ms: 0 }], ending_weight / 2),
            (&[logout, change], 2 * ending_weight),
            (&[logout, write], ending_weight / 2),
        ];
        rng.pick_weighted(&rounds).unwrap_or_default().to_vec()
    }

    /// Adds a session that keeps accumulating tombstones, while other clients write the same fields.
    fn add_pruned_session(&mut self, user_count: u64) {
        // Pruning replicates the whole record, which must fit in a send buffer.
        self.plan.shape.peer_buffer_bytes_max = self.plan.shape.peer_buffer_bytes_max.max(4 << 10);
        let user = ExpectedUser::pick(&mut self.rng, self.plan.level, user_count);
        let home = self.start_session(Action::Create, 0..=self.plan.chaos_duration_ms / 2);
        for number in (0..FIELD_COUNT).cycle().take(self.rng.sample_uniform(4, 10) as usize) {
            for action in [Action::SetMany(number), Action::RemoveMany(number)] {
                self.wait_ms(50, 1_500);
                let rivals = [
                    (pick_content_write(&mut self.rng), 10),
                    (Action::Read, 3),
                    (action, 2),
                    (user.pick_identity_change(&mut self.rng), 1),
                ];
                let rival = self.rng.pick_weighted(&rivals).unwrap_or(action);
                self.send_concurrently(home, &[action, rival]);
            }
        }
    }

    /// Tightens and loosens the policy, while one session is in constant use.
    fn add_policy_changes(&mut self) {
        let duration_ms = self.plan.chaos_duration_ms;
        let home = self.start_session(Action::Create, 0..=duration_ms / 2);
        let created_ms = self.now_ms;
        for _ in 0..20 {
            self.wait_ms(400, 900);
            self.send(home, Action::Touch);
        }
        self.now_ms = created_ms;
        for _ in 0..self.rng.sample_uniform(1, 2) {
            self.wait_ms(200, 4_000);
            let policies: Vec<_> = (0..self.rng.pick_or(&[1, 1, 2], 1)).map(|_| self.pick_policy()).collect();
            let client = self.pick_client();
            self.send_concurrently(client, &policies);
            self.wait_ms(2_000, 12_000);
            let client = self.pick_client();
            self.send(client, Action::SetPolicy(PlannedPolicy::default()));
        }
    }

    fn pick_policy(&mut self) -> Action {
        let rng = &mut self.rng;
        let mut setting = |percent, min, max| {
            rng.gen_bool_with_percent_chance(percent).then(|| rng.sample_uniform(min, max))
        };
        Action::SetPolicy(PlannedPolicy {
            idle_timeout_ms: setting(50, 3_000, 6_000).map(|ms| ms as u32),
            absolute_timeout_ms: setting(25, 6_000, 15_000).map(|ms| ms as u32),
            sessions_max: setting(40, 1, 3).map(|count| count as u8),
            // The tombstones of one `RemoveMany` then make the next `SetMany` exceed the limit.
            attributes_max: setting(40, 20, 25).map(|count| count as u8),
            rejects_excess_logins: rng.gen_bool_with_percent_chance(20),
        })
    }

    /// Adds a namespace logout, and a session that its client creates as soon as it has the response.
    fn add_namespace_logout(&mut self) {
        let duration_ms = self.plan.chaos_duration_ms;
        let home = self.start_session(Action::Create, duration_ms / 2..=duration_ms - SESSION_DURATION_MS);
        self.send(home, Action::LogOutNamespace);
        self.create_session(home, Action::Create);
        self.send(home, Action::Read);
    }

    /// Creates a session at a random time, and returns the client that sends most of its writes.
    fn start_session(&mut self, create: Action, times_ms: RangeInclusive<u64>) -> u16 {
        self.now_ms = self.rng.sample_uniform(*times_ms.start(), *times_ms.end());
        let client = self.pick_client();
        self.create_session(client, create);
        client
    }

    fn create_session(&mut self, client: u16, create: Action) {
        self.session = SessionId(self.plan.shape.session_count);
        self.plan.shape.session_count += 1;
        self.send(client, create);
    }

    fn send_concurrently(&mut self, mut client: u16, actions: &[Action]) {
        let mut idle_clients: Vec<u16> = self.clients.clone().collect();
        for action in actions {
            self.send(client, *action);
            idle_clients.retain(|idle| *idle != client);
            client = self.rng.pick_or(&idle_clients, client);
            // Within a region, only requests of the same millisecond race.
            if self.rng.gen_bool_with_percent_chance(25) {
                self.wait_ms(1, 60);
            }
        }
    }

    fn send(&mut self, client_index: u16, action: Action) {
        let rng = &mut self.rng;
        let levels = [(Consistency::LocalOne, 16), (Consistency::LocalQuorum, 3), (Consistency::All, 1)];
        let has_token = action.sends_existing_session_id() && rng.gen_bool_with_percent_chance(40);
        // An earlier ID is the other ID of a double click, or a reused refresh token.
        let earlier_id_weight = if matches!(action, Action::Read | Action::Refresh) { 8 } else { 1 };
        let ids = [
            (SessionIdChoice::Newest, 24),
            (SessionIdChoice::Previous, earlier_id_weight),
            (SessionIdChoice::First, 1),
        ];
        self.plan.operations.push(PlannedOperation {
            at_ms: self.now_ms,
            client_index,
            session: self.session,
            action,
            consistency: rng.pick_weighted(&levels).unwrap_or(Consistency::LocalOne),
            durability: if rng.gen_bool_with_percent_chance(25) {
                Durability::Synced
            } else {
                Durability::Buffered
            },
            causal_token: if has_token {
                CausalTokenChoice::NewestFromAnyClient
            } else {
                CausalTokenChoice::None
            },
            session_id_choice: rng.pick_weighted(&ids).unwrap_or_default(),
            is_sent_twice: action.is_write() && rng.gen_bool_with_percent_chance(5),
            timeout_ms: match action {
                // These respond only after their cutoff has passed.
                Action::LogOutNamespace | Action::OidcLogout(_) => 2_000,
                _ => rng.sample_uniform(300, 700),
            },
        });
    }

    fn pick_client(&mut self) -> u16 {
        self.rng.sample_uniform((*self.clients.start()).into(), (*self.clients.end()).into()) as u16
    }

    fn wait_ms(&mut self, min: u64, max: u64) {
        self.now_ms += self.rng.sample_log_uniform(min, max);
    }
}
