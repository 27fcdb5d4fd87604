//! Formats plans, faults, requests and events as human-readable text.

mod admission;
mod event;
mod fault;
mod message;
mod names;
mod plan;
mod request;
mod response;

pub(crate) use admission::describe_admission_event;
pub use event::format_event_line;
pub(crate) use event::{describe_event, phase_name};
pub use fault::describe_fault;
pub use message::substitute_node_names;
pub use names::ClusterNames;
pub use plan::describe_plan;
pub(crate) use request::{
    consistency_name, describe_action, describe_request, durability_name, label_for_causal_token,
};
pub(crate) use response::describe_result;

/// Formats a duration in a suitable unit with at most one decimal, such as `12.5 s`, `3 min` or `6 h`.
#[must_use]
pub fn format_duration_ms(ms: u64) -> String {
    let (unit_ms, unit) = match ms {
        0..1_000 => return format!("{ms} ms"),
        1_000..120_000 => (1_000, "s"),
        120_000..7_200_000 => (60_000, "min"),
        _ => (3_600_000, "h"),
    };
    match (ms / unit_ms, ms % unit_ms) {
        (whole, 0) => format!("{whole} {unit}"),
        _ => format!("{:.1} {unit}", ms as f64 / unit_ms as f64),
    }
}

/// Formats a number with a singular or plural noun, such as `1 node` or `3 nodes`.
#[must_use]
pub fn format_count(number: impl Into<u64>, noun: &str) -> String {
    let number = number.into();
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {noun}{plural}")
}

/// Returns a sentence saying that `run_count` runs ended early, because a clock fault made nodes hold back
/// writes with future timestamps. Returns `None` if `run_count` is zero.
#[must_use]
pub fn describe_runs_ended_by_clock_fault(run_count: u64) -> Option<String> {
    let ended = format_count(run_count, "run");
    (run_count > 0).then(|| format!("{ended} ended early because a clock fault caused writes to be deferred"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_durations_in_suitable_units() {
        let written = [0, 999, 1_000, 12_500, 119_000, 120_000, 7_200_000].map(format_duration_ms);
        assert_eq!(written, ["0 ms", "999 ms", "1 s", "12.5 s", "119 s", "2 min", "2 h"]);
    }

    #[test]
    fn notes_runs_that_ended_early() {
        assert_eq!(describe_runs_ended_by_clock_fault(0), None);
        assert!(describe_runs_ended_by_clock_fault(2).unwrap().starts_with("2 runs ended early"));
    }

    #[test]
    fn uses_singular_only_for_one() {
        assert_eq!([format_count(0_u32, "call"), format_count(1_u32, "call")], ["0 calls", "1 call"]);
    }
}
