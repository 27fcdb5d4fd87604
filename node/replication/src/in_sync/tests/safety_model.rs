//! Checks that three nodes stay safe under any timing, even if they propose arbitrary sets.
//!
//! The model explores every order of message exchanges, a write, a lease timeout, and one arbitrary eviction,
//! restart, reconnection or claim change. There must never be two owners, a stale read after an
//! acknowledgment, or a lost update.

use std::time::Duration;

use sojourn_base::env::{Rng, SeedableRng, StdRng};
use stateright::{Checker, Model, Property};

use super::region::{Region, nodes};
use crate::in_sync::{Input, LEASE_DURATION};

const PAIRS: [(u16, u16); 3] = [(1, 2), (1, 3), (2, 3)];

/// How many actions of each kind a run may still take. Exchanges are unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Budget {
    disruptions: u16,
    writes: u16,
    timeouts: u16,
    single_deliveries: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// Two nodes exchange messages until they have no more for each other.
    Exchange(u16, u16),
    Deliver(u16, u16),
    Write(u16),
    Pass(Duration),
    Evict {
        by: u16,
        evicted: u16,
    },
    Restart(u16),
    Reconnect(u16, u16),
    ToggleServing(u16),
}

struct SafetyModel(Budget);

fn apply((region, budget): &mut (Region, Budget), action: Action) {
    match action {
        Action::Exchange(..) => {}
        Action::Deliver(..) => budget.single_deliveries -= 1,
        Action::Write(_) => budget.writes -= 1,
        Action::Pass(_) => budget.timeouts -= 1,
        _ => budget.disruptions -= 1,
    }
    match action {
        Action::Exchange(a, b) => region.deliver_while(|from, to, _| [(a, b), (b, a)].contains(&(from, to))),
        Action::Deliver(from, to) => region.deliver(from, to),
        Action::Write(id) => region.write(id),
        Action::Pass(time) => region.pass(time, &[]),
        Action::Evict { by, evicted } => {
            region.node_mut(by).machine.propose(nodes((1..=3).filter(|id| *id != evicted)));
            // Without a symptom, the node would immediately admit the evicted one again.
            region.node_mut(by).replica.cannot_dial = [evicted].into();
            region.handle(by, Input::Recheck);
        }
        Action::Restart(id) => {
            region.restart(id);
            region.connect_all();
        }
        Action::Reconnect(a, b) => {
            region.disconnect(a, b);
            region.connect(a, b);
        }
        Action::ToggleServing(id) => region.handle(id, Input::Serving(!region.node(id).machine.is_serving)),
    }
}

impl Model for SafetyModel {
    type State = (Region, Budget);
    type Action = Action;

    fn init_states(&self) -> Vec<Self::State> {
        vec![(Region::new(3, false), self.0)]
    }

    fn actions(&self, (region, budget): &Self::State, actions: &mut Vec<Action>) {
        for (a, b) in PAIRS {
            let busy =
                [(a, b), (b, a)].into_iter().filter(|(from, to)| region.frames_in_flight(*from, *to) > 0);
            actions.extend(busy.clone().next().map(|_| Action::Exchange(a, b)));
            actions.extend(
                busy.filter(|_| budget.single_deliveries > 0).map(|(from, to)| Action::Deliver(from, to)),
            );
        }
        actions.extend(region.idle_owner().filter(|_| budget.writes > 0).map(Action::Write));
        actions.extend((budget.timeouts > 0).then_some(Action::Pass(LEASE_DURATION)));
        if budget.disruptions > 0 {
            for (a, b) in PAIRS {
                actions.extend([Action::Evict { by: a, evicted: b }, Action::Evict { by: b, evicted: a }]);
                actions.push(Action::Reconnect(a, b));
            }
            actions.extend(region.ids().flat_map(|id| [Action::Restart(id), Action::ToggleServing(id)]));
        }
    }

    fn next_state(&self, state: &Self::State, action: Action) -> Option<Self::State> {
        let mut next = state.clone();
        apply(&mut next, action);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("never two owners", |_, (region, _)| !region.had_two_owners),
            Property::<Self>::always("no stale read", |_, (region, _)| !region.had_stale_reader),
            Property::<Self>::always("no lost update", |_, (region, _)| !region.had_lost_update),
            Property::<Self>::sometimes("a successor acknowledges a write", |_, (region, _)| {
                region.last_writer() == Some(2) && region.readers() == [2, 3]
            }),
        ]
    }
}

fn explore(budget: Budget) {
    let checker = SafetyModel(budget).checker().spawn_dfs().join();
    println!("{budget:?}: {} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn every_order_of_one_disruption_is_safe() {
    explore(Budget { disruptions: 1, writes: 1, timeouts: 1, single_deliveries: 0 });
}

/// Reaches the depths that an exhaustive search cannot.
#[test]
fn long_random_runs_are_safe() {
    let model = SafetyModel(Budget { disruptions: 500, writes: 500, timeouts: 500, single_deliveries: 500 });
    let initial = model.init_states().remove(0);
    let mut takeovers = 0;
    for seed in 0..150 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut state = initial.clone();
        let mut slow_node = 0;
        for step in 0..400 {
            if rng.random_ratio(1, 30) {
                slow_node = rng.random_range(0..=3);
                state.0.nodes.iter_mut().for_each(|node| node.replica.cannot_dial.clear());
            }
            let mut actions = vec![Action::Pass(Duration::from_millis(50))];
            model.actions(&state, &mut actions);
            actions.retain(|action| match action {
                Action::Exchange(a, b) | Action::Deliver(a, b) => ![*a, *b].contains(&slow_node),
                Action::Write(_) => true,
                Action::Pass(time) => *time < LEASE_DURATION || rng.random_ratio(1, 8),
                _ => rng.random_ratio(1, 60),
            });
            apply(&mut state, actions[rng.random_range(0..actions.len())]);
            assert!(state.0.is_safe(), "seed {seed}, step {step}: {:#?}", state.0);
        }
        takeovers += usize::from(state.0.last_writer() > Some(1));
    }
    assert!(takeovers > 0, "no run changed the owner");
}
