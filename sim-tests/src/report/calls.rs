//! Collects the requests of a run, and their results, from its timeline.

use std::collections::BTreeMap;

use super::named::Named;
use super::time::spoken;
use crate::plan::{Plan, PlannedOperation, SessionId};
use crate::prose::{self, Names};
use crate::record::{Answer, Happening, Outcome};

/// The category of a request's result, as the report shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ending {
    Succeeded,
    Partly,
    Refused,
    Unknown,
    Unanswered,
}

impl Ending {
    /// All result kinds, from best to worst.
    pub(super) const ALL: [Self; 5] =
        [Self::Succeeded, Self::Partly, Self::Refused, Self::Unknown, Self::Unanswered];

    /// Returns the text that the report shows for this result kind.
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Partly => "partially confirmed",
            Self::Refused => "rejected",
            Self::Unknown => "unknown",
            Self::Unanswered => "unanswered",
        }
    }

    /// Returns the name that identifies this result kind in CSS classes and SVG symbols.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Partly => "partly",
            Self::Refused => "refused",
            Self::Unknown => "unknown",
            Self::Unanswered => "unanswered",
        }
    }
}

/// One request in the timeline. An operation's retry is a separate request.
pub(super) struct Call<'a> {
    pub(super) number: usize,
    pub(super) again: bool,
    pub(super) sent_us: u64,
    /// The completion time in microseconds and the result, or `None` if the request never completed.
    pub(super) answer: Option<(u64, &'a Answer)>,
    /// The planned operation, or `None` for a request of the liveness phase.
    pub(super) planned: Option<&'a PlannedOperation>,
}

impl Call<'_> {
    pub(super) fn ending(&self) -> Ending {
        match self.answer {
            None => Ending::Unanswered,
            Some((_, Answer::Acknowledged { .. } | Answer::Read { .. })) => Ending::Succeeded,
            Some((_, Answer::Partly { .. })) => Ending::Partly,
            Some((_, Answer::Refused(_))) => Ending::Refused,
            Some((_, Answer::Unknown)) => Ending::Unknown,
        }
    }

    pub(super) fn session(&self) -> Option<SessionId> {
        self.planned.map(|planned| planned.session)
    }

    /// Returns the operation's index, followed by `retry` if this request is a retry.
    pub(super) fn name(&self) -> String {
        format!("{}{}", self.number, if self.again { " retry" } else { "" })
    }

    /// Describes the request's result, or returns `no response`.
    pub(super) fn said(&self, names: &Names) -> String {
        self.answer.map_or_else(|| "no response".into(), |(_, answer)| prose::answer(answer, names))
    }

    /// Returns the tooltip text, which includes the request's options, send time, result and latency.
    pub(super) fn title(&self, names: &Names) -> String {
        let took = self.answer.map(|(at_us, _)| format!(" after {}", spoken(at_us - self.sent_us)));
        format!(
            "{}, at {}: {}{}",
            prose::call(self.number, self.again, self.planned),
            spoken(self.sent_us),
            self.said(names),
            took.unwrap_or_default()
        )
    }
}

/// Returns all requests of a run, in the order in which they were sent.
pub(super) fn collect<'a>(plan: &'a Plan, outcome: &'a Outcome) -> Vec<Call<'a>> {
    let mut calls: Vec<Call<'a>> = Vec::new();
    let mut places: BTreeMap<(usize, bool), usize> = BTreeMap::new();
    for (at_us, happening) in &outcome.timeline {
        match happening {
            Happening::Invoked { operation, again, .. } => {
                places.insert((*operation, *again), calls.len());
                calls.push(Call {
                    number: *operation,
                    again: *again,
                    sent_us: *at_us,
                    answer: None,
                    planned: plan.operations.get(*operation),
                });
            }
            Happening::Answered { operation, again, answer } => {
                let call = places.get(&(*operation, *again)).and_then(|place| calls.get_mut(*place));
                if let Some(call) = call {
                    call.answer.get_or_insert((*at_us, answer));
                }
            }
            _ => {}
        }
    }
    calls
}

/// Selects at most `count_max` requests to show, and returns them in the order in which they were sent.
///
/// Requests that are involved in the violation have priority, followed by those that did not succeed. A group
/// that does not fit is sampled at even intervals.
pub(super) fn chosen<'c, 'a>(calls: &'c [Call<'a>], named: &Named, count_max: usize) -> Vec<&'c Call<'a>> {
    let rank = |call: &Call<'_>| match () {
        () if call.session().is_some_and(|session| named.sessions.contains(&session)) => 0,
        () if named.operations.contains(&call.number) => 0,
        () if call.ending() != Ending::Succeeded => 1,
        () => 2,
    };
    let mut kept: Vec<usize> = Vec::new();
    for wanted in 0..=2 {
        let of_rank: Vec<usize> = (0..calls.len()).filter(|at| rank(&calls[*at]) == wanted).collect();
        let room = count_max - kept.len();
        let step = of_rank.len().div_ceil(room.max(1)).max(1);
        kept.extend(of_rank.into_iter().step_by(step).take(room));
    }
    kept.sort_unstable();
    kept.into_iter().map(|at| &calls[at]).collect()
}
