//! Explores the orders of messages, disk syncs, set changes and two failures during a commit.
//!
//! The failures are network partitions and restarts, or power losses for a `SYNCED` commit. Every run must
//! show that:
//!
//! - Once a read or the reply has shown one of the writes, no read misses either.
//! - No write appears after its locks have ended.
//! - In the end, all nodes serve both writes or neither.

use sojourn_base::env::{Rng, SeedableRng, StdRng};
use stateright::{Checker, HasDiscoveries, Model, Property};

use super::region::{BOTH_KEYS, IDS, Region};

const FAILURES: u8 = 2;
const SET_NUMBER_MAX: u64 = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Submit(u16),
    /// A node receives all that another has sent to it.
    Deliver(u16, u16),
    FinishTask(u16),
    Propose(u16),
    Connect(u16),
    Isolate(u16),
    /// The node stays away, like an isolated one, until the others have nothing left to do.
    Crash(u16),
    /// The node returns immediately.
    Restart(u16),
}

struct CommitModel {
    needs_sync: bool,
    has_other_region: bool,
}

fn add_steps(region: &Region, actions: &mut Vec<Action>) {
    for id in IDS {
        // Node 1 also owns a key, and node 3 does not.
        actions.extend((id != 2 && region.may_submit(id)).then_some(Action::Submit(id)));
        actions.extend(
            IDS.into_iter().filter(|to| region.may_deliver(id, *to)).map(|to| Action::Deliver(id, to)),
        );
        actions.extend(region.may_finish_task(id).then_some(Action::FinishTask(id)));
        actions.extend(region.wanted_members(id).map(|_| Action::Propose(id)));
        actions.extend(region.node(id).is_isolated.then_some(Action::Connect(id)));
    }
}

fn is_idle(region: &Region) -> bool {
    let mut actions = Vec::new();
    add_steps(region, &mut actions);
    actions.is_empty()
}

fn has_everywhere(region: &Region, written: u8) -> bool {
    region.is_finished_everywhere() && IDS.into_iter().all(|id| region.node(id).log.written == written)
}

fn is_renewed_endlessly(region: &Region) -> bool {
    IDS.into_iter().any(|id| region.set_of(id).number > SET_NUMBER_MAX)
}

fn may_fail(region: &Region, failures: u8) -> bool {
    failures < FAILURES && region.has_intent()
}

/// Keeps the search short: after the last failure, it varies only when nodes return and sets change. The random runs have
/// no such restriction.
fn step_without_choice(region: &Region, failures: u8) -> Option<Action> {
    let mut actions = Vec::new();
    add_steps(region, &mut actions);
    actions.into_iter().find(|action| match action {
        Action::Deliver(from, to) => !may_fail(region, failures) || region.set_of(*from) < region.set_of(*to),
        Action::FinishTask(_) => !may_fail(region, failures),
        _ => !region.has_intent(),
    })
}

impl CommitModel {
    fn apply(&self, region: &mut Region, action: Action) {
        match action {
            Action::Submit(id) => region.submit(id),
            Action::Deliver(from, to) => {
                while region.may_deliver(from, to) {
                    region.deliver(from, to);
                    region.read();
                }
            }
            Action::FinishTask(id) => region.finish_task(id),
            Action::Propose(id) => region.propose(id, &region.wanted_members(id).unwrap()),
            Action::Connect(id) => region.connect(id),
            Action::Isolate(id) => region.isolate(id),
            Action::Crash(id) => region.restart(id),
            Action::Restart(id) => {
                region.restart(id);
                region.connect(id);
            }
        }
        region.read();
        if self.has_other_region {
            region.gossip();
            region.read();
        }
    }
}

impl Model for CommitModel {
    /// The region, and the number of failures so far.
    type State = (Region, u8);
    type Action = Action;

    fn init_states(&self) -> Vec<Self::State> {
        vec![(Region::new(self.needs_sync), 0)]
    }

    fn actions(&self, (region, failures): &Self::State, actions: &mut Vec<Action>) {
        add_steps(region, actions);
        if actions.iter().any(|action| !matches!(action, Action::Connect(_))) {
            actions.retain(|action| !matches!(action, Action::Connect(_)));
        }
        if may_fail(region, *failures) {
            for id in IDS.into_iter().filter(|id| !region.node(*id).is_isolated) {
                actions.extend([Action::Isolate(id), Action::Crash(id), Action::Restart(id)]);
            }
        }
    }

    fn next_state(&self, state: &Self::State, action: Action) -> Option<Self::State> {
        let (mut region, mut failures) = state.clone();
        failures += u8::from(matches!(action, Action::Isolate(_) | Action::Crash(_) | Action::Restart(_)));
        let mut next = Some(action);
        while let Some(action) = next.filter(|_| !is_renewed_endlessly(&region)) {
            self.apply(&mut region, action);
            next = step_without_choice(&region, failures);
        }
        Some((region, failures))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(
                "no read misses a write after a read or the reply has shown one",
                |_, (region, _)| !region.reader.saw_old_value_after_commit,
            ),
            Property::<Self>::always("no write appears after its locks have ended", |_, (region, _)| {
                !(region.reader.saw_old_value_in_later_set && region.reader.saw_new_value)
            }),
            Property::<Self>::always(
                "in the end, all nodes serve both writes or neither",
                |_, (region, _)| {
                    has_everywhere(region, BOTH_KEYS) || has_everywhere(region, 0) || !is_idle(region)
                },
            ),
            Property::<Self>::always("sets are not renewed endlessly", |_, (region, _)| {
                !is_renewed_endlessly(region)
            }),
            Property::<Self>::sometimes("the coordinator replies", |_, (region, _)| region.is_answered),
            Property::<Self>::sometimes("a later set finishes the commit", |_, (region, failures)| {
                *failures == FAILURES && !region.is_answered && has_everywhere(region, BOTH_KEYS)
            }),
            Property::<Self>::sometimes("a later set drops the commit", |_, (region, failures)| {
                *failures == FAILURES && region.reader.saw_old_value_in_later_set && has_everywhere(region, 0)
            }),
        ]
    }
}

fn explore(model: CommitModel) {
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures).spawn_dfs().join();
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn a_commit_is_atomic_across_two_partitions_or_restarts() {
    explore(CommitModel { needs_sync: false, has_other_region: true });
}

#[test]
fn a_synced_commit_is_atomic_across_two_partitions_or_power_losses() {
    explore(CommitModel { needs_sync: true, has_other_region: false });
}

/// Reaches more failures, also before the commit, and delivers single messages in any order.
#[test]
fn long_random_runs_are_atomic() {
    let mut committed = 0;
    for seed in 0..1_500 {
        let mut rng = StdRng::seed_from_u64(seed);
        let model = CommitModel { needs_sync: rng.random(), has_other_region: rng.random() };
        let mut region = Region::new(model.needs_sync);
        for step in 0..150 {
            let id = rng.random_range(1..=3);
            let mut actions = vec![Action::Connect(id)];
            add_steps(&region, &mut actions);
            if rng.random_ratio(1, 12) {
                actions = vec![Action::Isolate(id), Action::Crash(id)];
            }
            match actions[rng.random_range(0..actions.len())] {
                Action::Deliver(from, to) => region.deliver(from, to),
                Action::Submit(_) if rng.random_ratio(2, 3) => {}
                action => model.apply(&mut region, action),
            }
            region.read();
            assert!(!region.reader.saw_old_value_after_commit, "seed {seed}, step {step}");
        }
        IDS.into_iter().for_each(|id| region.connect(id));
        region.run();
        region.read();
        assert!(has_everywhere(&region, BOTH_KEYS) || has_everywhere(&region, 0), "seed {seed}");
        assert!(!region.reader.saw_old_value_after_commit, "seed {seed}");
        assert!(!(region.reader.saw_old_value_in_later_set && region.reader.saw_new_value), "seed {seed}");
        committed += usize::from(region.reader.saw_new_value);
    }
    assert!(committed > 300, "only {committed} runs committed");
}
