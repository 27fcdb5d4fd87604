//! Draws the annotations on a node's timeline row: lost disk data, clock offsets, invalid log entries, and
//! failures to exclude (fence) the node.

use super::canvas::{BarStyle, TimelineCanvas};
use super::time::{TimeScale, format_offset_ms, format_time_us};
use super::timeline_input::TimelineInput;
use crate::internal::plan::{NodeId, Plan};
use crate::internal::prose;
use crate::internal::record::RunEvent;

/// The minimum distance between two identical event symbols, in millionths of the timeline's width. Symbols
/// that are closer are drawn as one.
const SYMBOL_GAP_PPM_OF_WIDTH_MIN: u64 = 4_000;

/// Returns a label with the node's initial clock offset, or an empty string if the offset is zero.
pub(super) fn initial_clock_offset_label(plan: &Plan, node: NodeId) -> String {
    let offset_ms = plan.shape.clock_offsets_ms.get(usize::from(node.0)).copied().unwrap_or(0);
    if offset_ms == 0 { String::new() } else { format!("clock {}", format_offset_ms(offset_ms)) }
}

struct EventMarker {
    at_us: u64,
    svg_symbol_id: &'static str,
    tooltip_text: String,
    represented_event_count: u64,
}

/// Draws a symbol on a node's timeline row for each notable event, such as lost disk data. Identical events
/// that would overlap share one symbol.
pub(super) fn draw_event_markers(
    canvas: &mut TimelineCanvas,
    input: &TimelineInput<'_>,
    node: NodeId,
    y: u32,
) {
    let mut marks: Vec<EventMarker> = Vec::new();
    for (at_us, event) in &input.outcome.timeline {
        let Some(svg_symbol_id) = svg_symbol_id_for_event(event, node) else { continue };
        let tooltip_text = prose::describe_event(event, input.plan, input.cluster_names);
        let previous = marks
            .iter_mut()
            .rev()
            .find(|mark| mark.svg_symbol_id == svg_symbol_id && mark.tooltip_text == tooltip_text);
        match previous {
            Some(mark)
                if canvas.time_scale.position_ppm(*at_us) - canvas.time_scale.position_ppm(mark.at_us)
                    < SYMBOL_GAP_PPM_OF_WIDTH_MIN =>
            {
                mark.represented_event_count += 1;
            }
            _ => marks.push(EventMarker {
                at_us: *at_us,
                svg_symbol_id,
                tooltip_text,
                represented_event_count: 1,
            }),
        }
    }
    for EventMarker { at_us, svg_symbol_id, tooltip_text, represented_event_count } in marks {
        let times = if represented_event_count > 1 {
            format!(", {represented_event_count} times")
        } else {
            String::new()
        };
        canvas.draw_symbol(
            at_us,
            y,
            svg_symbol_id,
            &format!("{tooltip_text}{times}, at {}", format_time_us(at_us)),
        );
    }
}

fn svg_symbol_id_for_event(event: &RunEvent, lane_node: NodeId) -> Option<&'static str> {
    match event {
        RunEvent::DiskDataLost { node, .. } if *node == lane_node => Some("lost"),
        RunEvent::InvalidEntryRejected { node } if *node == lane_node => Some("poison-refused"),
        RunEvent::InvalidEntryPropagated { node } | RunEvent::IllegitimateNodeAccepted { node }
            if *node == lane_node =>
        {
            Some("bad")
        }
        _ => None,
    }
}

/// How large a node's clock offset is, relative to the maximum that the cluster permits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ClockOffsetSeverity {
    Small,
    /// The clock offset is between 50% and 100% of the permitted maximum.
    Large,
    /// The clock offset exceeds the permitted maximum.
    Forbidden,
}

fn classify_clock_offset(plan: &Plan, offset_ms: i64) -> ClockOffsetSeverity {
    let permitted_ms = plan.shape.clock_offset_ms_max;
    match offset_ms.unsigned_abs() {
        magnitude_ms if magnitude_ms > permitted_ms => ClockOffsetSeverity::Forbidden,
        magnitude_ms if magnitude_ms > permitted_ms / 2 => ClockOffsetSeverity::Large,
        _ => ClockOffsetSeverity::Small,
    }
}

/// Draws a thin bar under a node's timeline row for each period in which its clock was off by more than half
/// of the permitted offset.
pub(super) fn draw_clock_offsets(
    canvas: &mut TimelineCanvas,
    input: &TimelineInput<'_>,
    node: NodeId,
    y: u32,
) {
    let name = input.cluster_names.node_name(node);
    // The period's start time, its severity, and its largest offset in milliseconds.
    let mut current_period: Option<(u64, ClockOffsetSeverity, i64)> = None;
    for (at_us, event) in &input.outcome.timeline {
        let RunEvent::NodeStateSampled { node: sampled_node, sample } = event else { continue };
        if *sampled_node != node {
            continue;
        }
        let offset_ms = sample.clock_offset_ms;
        let severity = classify_clock_offset(input.plan, offset_ms);
        match &mut current_period {
            Some((_, previous_severity, worst))
                if *previous_severity == severity && worst.signum() == offset_ms.signum() =>
            {
                if offset_ms.unsigned_abs() > worst.unsigned_abs() {
                    *worst = offset_ms;
                }
            }
            _ => {
                draw_clock_offset_period(canvas, current_period, *at_us, &name, y);
                current_period = Some((*at_us, severity, offset_ms));
            }
        }
    }
    draw_clock_offset_period(canvas, current_period, input.outcome.simulated_duration_us, &name, y);
}

fn draw_clock_offset_period(
    canvas: &mut TimelineCanvas,
    period: Option<(u64, ClockOffsetSeverity, i64)>,
    to_us: u64,
    node: &str,
    y: u32,
) {
    let Some((from_us, severity, worst_ms)) = period else { return };
    let css_class = match severity {
        ClockOffsetSeverity::Small => return,
        ClockOffsetSeverity::Large => "clock-large",
        ClockOffsetSeverity::Forbidden => "clock-forbidden",
    };
    let offset_text = format_offset_ms(worst_ms);
    let title = format!(
        "the clock of {node} was off by up to {offset_text}, from {} to {}",
        format_time_us(from_us),
        format_time_us(to_us)
    );
    canvas.draw_bar((from_us, to_us), (y, 3), &BarStyle { css_class, text: "", tooltip: &title });
    let fits_on_left = canvas.time_scale.position_ppm(from_us)
        > TimeScale::estimate_label_width_ppm(&offset_text) + TimeScale::estimate_label_width_ppm("clock");
    let (anchor, dx) = if fits_on_left { ("end", "-5") } else { ("start", "5") };
    canvas.push_svg(format_args!(
        "<text class=\"clock-label\" x=\"{}\" dx=\"{dx}\" y=\"{}\" text-anchor=\"{anchor}\">clock {offset_text}</text>",
        canvas.time_scale.svg_x_percent(from_us),
        y - 4
    ));
}
