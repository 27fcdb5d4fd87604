//! Extracts the sessions, nodes and operations that a violation mentions, so that the report can highlight
//! them.

use std::collections::BTreeSet;

use crate::internal::plan::{NodeId, SessionId};
use crate::internal::record::RunOutcome;

/// The sessions, nodes and operations that an invariant violation's message mentions.
#[derive(Default)]
pub(super) struct EntitiesInViolation {
    pub(super) sessions: BTreeSet<SessionId>,
    pub(super) nodes: BTreeSet<NodeId>,
    pub(super) operation_indexes: BTreeSet<usize>,
}

impl EntitiesInViolation {
    pub(super) fn new(outcome: &RunOutcome) -> Self {
        let Some(violation) = &outcome.violation else { return Self::default() };
        let words: Vec<&str> = violation
            .detail
            .split(|character: char| !character.is_alphanumeric())
            .filter(|w| !w.is_empty())
            .collect();
        let mut subjects = Self::default();
        for (index, pair) in words.windows(2).enumerate() {
            let Ok(number) = pair[1].parse::<u32>() else { continue };
            match pair[0].to_lowercase().as_str() {
                "session" => _ = subjects.sessions.insert(SessionId(number)),
                "node" => _ = u16::try_from(number).map(|node| subjects.nodes.insert(NodeId(node))),
                // Redis requests are numbered separately, and the page does not list them.
                "request" if !words[..index].ends_with(&["Redis"]) => {
                    subjects.operation_indexes.insert(number as usize);
                }
                _ => {}
            }
        }
        subjects
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::internal::record::Violation;

    #[test]
    fn extracts_subjects_from_violation_message() {
        let detail =
            "Node 3 serves session 7 (request 12, Redis request 5), revoked; session lost".to_owned();
        let violation = Some(Violation { invariant: "I6", at_us: 1, detail });
        let outcome = RunOutcome {
            violation,
            ended_early_on_future_timestamps: false,
            trace_hash: 0,
            event_count: 0,
            simulated_duration_us: 0,
            request_counts: Default::default(),
            redis_request_counts: Default::default(),
            started_fault_count: 0,
            had_effect_by_fault_class: Default::default(),
            timeline: Vec::new(),
        };
        let subjects = EntitiesInViolation::new(&outcome);
        assert_eq!(subjects.sessions, BTreeSet::from([SessionId(7)]));
        assert_eq!(subjects.nodes, BTreeSet::from([NodeId(3)]));
        assert_eq!(subjects.operation_indexes, BTreeSet::from([12]));
    }
}
