//! Checks that two nodes keep serving, whenever a third one gets to run and its messages arrive.

use std::time::Duration;

use stateright::{Checker, Model, Property};

use super::region::Region;

const STEP: Duration = Duration::from_millis(100);
const STALL_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    region: Region,
    slow: u16,
    /// Whether the slow node's timers stop too, and not only its messages.
    is_paused: bool,
    deliveries_left: u16,
    /// When both healthy nodes could last read, just after a write was acknowledged.
    served_at: Duration,
    /// The run ends when the healthy nodes have had the time to recover from the last delivery.
    ends_at: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    /// Time passes, the healthy nodes exchange all of their messages, and a client writes.
    Step,
    /// The delayed messages from one node to another arrive.
    Deliver(u16, u16),
    /// The slow node is briefly fast.
    DeliverAll,
}

struct ProgressModel {
    deliveries: u16,
}

impl Model for ProgressModel {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let region = Region::new(3, false);
        let state = |slow, is_paused| State {
            region: region.clone(),
            slow,
            is_paused,
            deliveries_left: self.deliveries,
            served_at: region.now,
            ends_at: region.now + STALL_MAX + STEP,
        };
        region.ids().flat_map(|slow| [state(slow, false), state(slow, true)]).collect()
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let State { region, slow, .. } = state;
        if region.now >= state.ends_at {
            return;
        }
        actions.push(Action::Step);
        if state.deliveries_left > 0 {
            let links = region.ids().flat_map(|other| [(*slow, other), (other, *slow)]);
            let busy = links.filter(|(from, to)| region.frames_in_flight(*from, *to) > 0);
            actions.extend(busy.map(|(from, to)| Action::Deliver(from, to)).chain([Action::DeliverAll]));
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        let region = &mut next.region;
        match action {
            Action::Step => region.pass(STEP, state.is_paused.then_some(state.slow).as_slice()),
            Action::Deliver(a, b) => region.deliver_while(|from, to, _| (from, to) == (a, b)),
            Action::DeliverAll => region.deliver_while(|_, _, _| true),
        }
        if action != Action::Step {
            next.deliveries_left -= 1;
            next.ends_at = region.now + STALL_MAX + STEP;
        }
        region.idle_owner().into_iter().for_each(|owner| region.write(owner));
        region.deliver_while(|from, to, _| from != state.slow && to != state.slow);
        if region.acknowledged_at == region.now
            && region.readers().iter().filter(|id| **id != state.slow).count() == 2
        {
            next.served_at = region.now;
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always("safe", |_, state| state.region.is_safe()),
            Property::<Self>::always("serves within 2 s", |_, state| {
                state.region.now <= state.served_at + STALL_MAX
            }),
            Property::<Self>::always("evicts no healthy node", |_, State { region, slow, .. }| {
                let is_member = |id| region.node(id).machine.is_member(region.node(id).machine.me);
                region.ids().filter(|id| id != slow).all(is_member)
            }),
        ]
    }
}

fn explore(deliveries: u16) {
    let checker = ProgressModel { deliveries }.checker().spawn_dfs().join();
    println!("{deliveries} late deliveries: {} states", checker.unique_state_count());
    checker.assert_properties();
}

#[test]
fn region_serves_after_any_late_delivery() {
    explore(1);
}
