//! Renders the last events before an invariant violation.

use std::collections::BTreeMap;

use super::escape::{Escaped, shortened};
use super::named::Named;
use super::time::spoken;
use crate::plan::{NodeId, Plan, SessionId};
use crate::prose::{self, Names};
use crate::record::{Happening, Outcome, Shown};

const ROWS_MAX: usize = 100;
const LETTERS_MAX: usize = 400;

/// Renders the table of events that led up to the violation, or returns an empty string if the run passed.
///
/// The table omits node samples and write timestamps. It includes a probe only if the probed state changed
/// and is involved in the violation.
pub(super) fn section(plan: &Plan, names: &Names, outcome: &Outcome, named: &Named) -> String {
    let Some(violation) = &outcome.violation else { return String::new() };
    let mut known: BTreeMap<(NodeId, SessionId), (&Shown, u128)> = BTreeMap::new();
    let mut told: Vec<&(u64, Happening)> = Vec::new();
    for entry in outcome.timeline.iter().take_while(|(at_us, _)| *at_us <= violation.at_us) {
        let tells = match &entry.1 {
            Happening::Sampled { .. } | Happening::Stamped { .. } => false,
            Happening::Probed { node, session, shown, state_hash } => {
                let new = known.insert((*node, *session), (shown, *state_hash)) != Some((shown, *state_hash));
                new && is_named(*node, *session, named)
            }
            _ => true,
        };
        if tells {
            told.push(entry);
        }
    }
    let rows = told.split_off(told.len().saturating_sub(ROWS_MAX));
    let mut html = format!(
        "<section>\n<h2>Last events before {} was violated</h2>\n<div class=\"table\" tabindex=\"0\" role=\"group\" aria-label=\"last events, scrollable\">\
         <table class=\"last\">\n<thead><tr><th scope=\"col\">time</th><th scope=\"col\">offset</th><th scope=\"col\">kind</th><th scope=\"col\">event</th></tr></thead>\n<tbody>\n",
        Escaped(violation.invariant)
    );
    for (at_us, happening) in rows {
        let (at, before) = (spoken(*at_us), spoken(violation.at_us.saturating_sub(*at_us)));
        let (kind, text) = (kind(happening), prose::happened(happening, plan, names));
        html.push_str(&format!(
            "<tr class=\"k-{kind}\"><td>{at}</td><td>−{before}</td><td>{kind}</td><td>{}</td></tr>\n",
            Escaped(&shortened(&text, LETTERS_MAX))
        ));
    }
    html.push_str("</tbody>\n</table></div>\n</section>\n");
    html
}

/// Returns whether a probe concerns a session that the violation mentions. If the violation mentions no
/// session, matches by node instead.
fn is_named(node: NodeId, session: SessionId, named: &Named) -> bool {
    match named.sessions.is_empty() {
        true => named.nodes.contains(&node),
        false => named.sessions.contains(&session),
    }
}

fn kind(happening: &Happening) -> &'static str {
    match happening {
        Happening::Phase(_) => "phase",
        Happening::Invoked { .. } | Happening::RedisSent(_) => "request",
        Happening::Answered { .. } | Happening::RedisAnswered { .. } => "response",
        Happening::Node { .. } => "node",
        Happening::DiskLost { .. } => "disk",
        Happening::HandedOver { .. } => "handover",
        Happening::FaultBegan { .. } | Happening::FaultObserved { .. } | Happening::FaultEnded { .. } => {
            "fault"
        }
        Happening::Probed { .. } => "probe",
        Happening::Applied { .. } => "receipt",
        Happening::Fresh { .. } => "freshness",
        Happening::Fed { .. } => "feed",
        Happening::Sampled { .. } => "sample",
        Happening::Stamped { .. } => "timestamp",
        Happening::PoisonRefused { .. } | Happening::PoisonSpread { .. } => "poison",
        Happening::FencingFailed { .. } => "fencing",
        Happening::HeldBack => "deferred",
        Happening::Impossible { .. } => "violation",
    }
}
