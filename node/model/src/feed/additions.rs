//! Reconstructs individual counter increments and set changes from the replication log.
//!
//! A counter stores one running total per origin, and a fragment contains the origin's new total. An
//! increment is therefore the difference from that origin's previous fragment, if the log still has it. If
//! the log reaches back to the session's creation, an origin's first total is its first increment.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::collections::BTreeMap;

use super::event::{derive_event, is_change_of_owner};
use super::explain::{ExplainedWrite, WriteKind, WriteResolution};
use crate::session::{Counter, Dot, LiveSessionBody, Origin, Session, SessionFieldName};

/// Returns the individual counter increments and set changes in a session's log entries, in unspecified
/// order.
#[must_use]
pub fn explain_counter_and_set_writes(
    session: &Session,
    mut entries: Vec<(Dot, Session)>,
) -> Vec<ExplainedWrite> {
    // Sorting by dot puts each origin's fragments in write order, so consecutive totals can be subtracted.
    entries.sort_by_key(|(dot, _)| *dot);
    entries.dedup_by_key(|(dot, _)| *dot);
    let verdict = if session.has_ended() { WriteResolution::LostToEnd } else { WriteResolution::Counts };
    // If the log includes the creation, every origin's total is known to start at 0.
    let includes_creation = entries.iter().any(|(dot, fragment)| {
        fragment.complete && !fragment.has_ended() && !is_change_of_owner(fragment, *dot)
    });
    let mut sums: BTreeMap<(SessionFieldName, Origin), i128> = BTreeMap::new();
    let mut writes = Vec::new();
    for (dot, fragment) in &entries {
        let Some(body) = fragment.body().filter(|_| !fragment.is_pruning_fragment()) else { continue };
        let has_inherited_entries = is_change_of_owner(fragment, *dot);
        let at_ms = derive_event(fragment, *dot).map_or(0, |event| event.at_ms).max(body.last_seen_ms);
        let template = ExplainedWrite {
            kind: WriteKind::Set,
            name: SessionFieldName::from(""),
            origin: Some(dot.origin),
            seq: dot.seq,
            at_ms,
            verdict,
            size: 0,
            amount: None,
        };
        for (name, sum) in counter_totals_for_origin(body, dot.origin) {
            let before = sums.insert((name.clone(), dot.origin), sum).or(includes_creation.then_some(0));
            let amount = before.and_then(|before| i64::try_from(sum - before).ok());
            if has_inherited_entries && amount.unwrap_or(0) == 0 {
                continue;
            }
            writes.push(ExplainedWrite {
                kind: WriteKind::Counter,
                name: name.clone(),
                amount,
                ..template.clone()
            });
        }
        let sets = body.client_sets().filter(|(_, members)| {
            !has_inherited_entries || members.values().any(|it| it.was_changed_by(*dot))
        });
        writes.extend(sets.map(|(name, members)| ExplainedWrite {
            name: name.clone(),
            size: members.len() as u64,
            ..template.clone()
        }));
    }
    writes
}

/// Returns the name of each counter in `body` that `origin` has changed, with the net amount that `origin`
/// has added so far.
fn counter_totals_for_origin(
    body: &LiveSessionBody,
    origin: Origin,
) -> impl Iterator<Item = (&SessionFieldName, i128)> {
    let share = move |counter: &Counter| counter.contributions().find(|share| share.origin == origin);
    body.counters.iter().filter_map(move |(name, counter)| Some((name, share(counter)?.net_amount())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Changes, Command, Create, SetMemberChanges, Update};
    use crate::session::SessionLimits;
    use crate::step::testing::{dot, run_step};

    const NOW_MS: u64 = 1_800_000_000_000;

    fn apply_command(
        state: Option<Session>,
        replica: u16,
        seq: u64,
        command: &Command,
    ) -> (Session, (Dot, Session)) {
        let dot = dot(replica, seq);
        let step = run_step(state, command, dot, NOW_MS + seq, &SessionLimits::default());
        (step.state, (dot, step.fragment.unwrap()))
    }

    fn increment_visits(amount: i64) -> Changes {
        Changes { add_counters: vec![("visits".into(), amount)], ..Changes::default() }
    }

    fn update(changes: Changes) -> Command {
        Command::Update(Update { changes, ..Update::default() })
    }

    fn create() -> Command {
        Command::Create(Create {
            namespace: "web".into(),
            idle_timeout_ms: 100_000,
            absolute_timeout_ms: 1_000_000,
            changes: increment_visits(3),
        })
    }

    /// Returns the replica ID, sequence number and amount of each counter increment in `log`.
    fn reported_increments(session: &Session, log: &[(Dot, Session)]) -> Vec<(u16, u64, Option<i64>)> {
        let found = explain_counter_and_set_writes(session, log.to_vec());
        let counters = found.iter().filter(|write| write.kind == WriteKind::Counter);
        counters.map(|write| (write.origin.unwrap().replica.0, write.seq, write.amount)).collect()
    }

    #[test]
    fn reports_each_increment_separately() {
        let (state, created) = apply_command(None, 1, 1, &create());
        let (one, first) = apply_command(Some(state.clone()), 1, 2, &update(increment_visits(5)));
        let (two, other) = apply_command(Some(state), 2, 1, &update(increment_visits(-2)));
        let (_, second) = apply_command(Some(two), 2, 7, &update(increment_visits(1)));
        let log = [second.clone(), created, first, other, second];
        let expected = [(1, 1, Some(3)), (1, 2, Some(5)), (2, 1, Some(-2)), (2, 7, Some(1))];
        assert_eq!(reported_increments(&one, &log), expected);
    }

    #[test]
    fn amount_is_unknown_if_the_log_lacks_the_previous_total() {
        let (state, _) = apply_command(None, 1, 1, &create());
        let (state, first) = apply_command(Some(state), 1, 2, &update(increment_visits(5)));
        let (state, second) = apply_command(Some(state), 1, 3, &update(increment_visits(6)));
        assert_eq!(reported_increments(&state, &[first, second]), [(1, 2, None), (1, 3, Some(6))]);
    }

    #[test]
    fn set_change_reports_its_member_count() {
        let (state, created) = apply_command(None, 1, 1, &create());
        let tags =
            SetMemberChanges { name: "tags".into(), add: vec!["a".into(), "b".into()], remove: Vec::new() };
        let changes = Changes { change_sets: vec![tags], ..Changes::default() };
        let (state, changed) = apply_command(Some(state), 1, 2, &update(changes));
        let ended = apply_command(Some(state.clone()), 1, 3, &Command::Revoke { reason: "logout".into() }).0;
        for (session, verdict) in [(&state, WriteResolution::Counts), (&ended, WriteResolution::LostToEnd)] {
            let found = explain_counter_and_set_writes(session, vec![created.clone(), changed.clone()]);
            let sets: Vec<_> = found.iter().filter(|write| write.kind == WriteKind::Set).collect();
            assert!(
                matches!(sets[..], [set] if set.size == 2 && set.verdict == verdict && &*set.name == "tags")
            );
        }
    }
}
