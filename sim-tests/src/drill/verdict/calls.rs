//! Counts the results of requests by region, separately for periods with and without a fault.

use std::collections::BTreeMap;

use super::requests::Request;
use crate::drill::is_probe_client;
use crate::plan::Plan;
use crate::prose::{Names, count as counted};
use crate::record::{Answer, Refusal};

/// Request counts by result, and the highest latency.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Calls {
    /// The number of requests that got a definitive response: a success, or a rejection because of the
    /// session's state, such as not found, revoked or rotated.
    pub answered: u64,
    /// The number of requests that the cluster could not serve, and that are known to have changed nothing.
    pub refused: u64,
    /// The number of requests whose result is unknown, or that were applied with too few confirmations.
    pub unclear: u64,
    /// The highest latency of a served request, in milliseconds.
    pub slowest_ms: u64,
}

impl Calls {
    fn add(&mut self, answer: &Answer, took_ms: u64) {
        match answer {
            Answer::Acknowledged { .. }
            | Answer::Read { .. }
            | Answer::Refused(
                Refusal::NotFound
                | Refusal::Revoked
                | Refusal::Rotated
                | Refusal::AlreadyRotated
                | Refusal::AlreadyExists,
            ) => {
                self.answered += 1;
                self.slowest_ms = self.slowest_ms.max(took_ms);
            }
            Answer::Refused(_) => self.refused += 1,
            Answer::Partly { .. } | Answer::Unknown => self.unclear += 1,
        }
    }

    fn total(&self) -> u64 {
        self.answered + self.refused + self.unclear
    }
}

/// Adds a run's requests to the statistics of their regions. Logout probes are not counted.
pub(super) fn count(plan: &Plan, requests: &[Request<'_>], calls: &mut BTreeMap<usize, (Calls, Calls)>) {
    for request in requests.iter().filter(|request| !is_probe_client(&plan.shape, request.planned.client)) {
        let (healthy, faulty) = calls.entry(plan.shape.region_of_client(request.planned.client)).or_default();
        let side = if request.during_fault { faulty } else { healthy };
        side.add(request.answer, request.answered_us.saturating_sub(request.sent_us) / 1_000);
    }
}

/// Formats the statistics as two lines per region: one for requests during a fault, and one for the rest.
pub(super) fn table(calls: &BTreeMap<usize, (Calls, Calls)>, names: &Names) -> Vec<String> {
    if calls.is_empty() {
        return vec!["No request was sent.".to_owned()];
    }
    let mut lines = vec!["Users' requests by region:".to_owned()];
    for (region, (well, wrong)) in calls {
        let region = names.region(*region);
        lines.push(format!("  {region:<8} during a fault: {}", said(wrong)));
        lines.push(format!("  {:<8} with no fault:  {}", "", said(well)));
    }
    lines
}

fn said(calls: &Calls) -> String {
    if calls.total() == 0 {
        return "no requests".to_owned();
    }
    let share = calls.answered as f64 * 100.0 / calls.total() as f64;
    format!(
        "{}: {} served ({share:.1}%, slowest {} ms), {} rejected, {} with an unknown or partial result",
        counted(calls.total(), "request"),
        calls.answered,
        calls.slowest_ms,
        calls.refused,
        calls.unclear
    )
}
