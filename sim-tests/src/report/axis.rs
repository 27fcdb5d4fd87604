//! Draws the timeline's time axis: tick marks, phases, and the time of an invariant violation.

use super::canvas::{RowLabel, TimelineCanvas, pack_spans_into_rows};
use super::escape::HtmlEscaped;
use super::time::{TimeScale, format_time_us};
use crate::internal::prose::phase_name;
use crate::internal::record::{RecordedSimulationPhase, RunEvent, RunOutcome};

/// The approximate number of major tick marks to draw on the time axis.
const MAJOR_TICK_MARK_COUNT_TARGET: u64 = 10;
const AXIS_LABEL_ROW_HEIGHT_PX: u32 = 17;

/// A phase of the run, such as fault injection or recovery, with its start and end times.
struct PhaseSpan {
    phase: RecordedSimulationPhase,
    start_and_end_us: (u64, u64),
}

fn phase_spans(outcome: &RunOutcome) -> Vec<PhaseSpan> {
    let mut spans: Vec<PhaseSpan> = Vec::new();
    for (at_us, event) in &outcome.timeline {
        let RunEvent::PhaseStarted(phase) = event else { continue };
        if let Some(last) = spans.last_mut() {
            last.start_and_end_us.1 = *at_us;
        }
        spans.push(PhaseSpan {
            phase: *phase,
            start_and_end_us: (*at_us, outcome.simulated_duration_us.max(*at_us)),
        });
    }
    spans
}

/// Draws the time axis: the names of the run's phases, a label at the time of any invariant violation, and
/// the tick marks.
pub(super) fn draw_time_axis(canvas: &mut TimelineCanvas, outcome: &RunOutcome) {
    let mut markers: Vec<(u64, &str, String)> = Vec::new();
    for PhaseSpan { phase, start_and_end_us } in phase_spans(outcome) {
        let caption = phase_name(phase);
        let duration_text = format_time_us(start_and_end_us.1.saturating_sub(start_and_end_us.0));
        markers.push((
            start_and_end_us.0,
            caption,
            format!("{caption} from {} ({duration_text})", format_time_us(start_and_end_us.0)),
        ));
    }
    let scale = canvas.time_scale;
    let spans: Vec<(u64, u64)> = markers
        .iter()
        .map(|(at_us, caption, _)| scale.place_time_label(*at_us, caption).left_and_right_edges_ppm)
        .collect();
    // Labels that would overlap are stacked in separate rows.
    let (rows, count) = pack_spans_into_rows(&spans);
    let height = AXIS_LABEL_ROW_HEIGHT_PX * u32::try_from(count.max(1)).unwrap_or(1);
    let top = canvas.add_row(height, &RowLabel { text: "phase", ..RowLabel::default() });
    for ((at_us, caption, title), row) in markers.iter().zip(rows) {
        let y = top + AXIS_LABEL_ROW_HEIGHT_PX * u32::try_from(row).unwrap_or(0) + 12;
        let is_flipped = scale.place_time_label(*at_us, caption).is_left_of_time_mark;
        let (anchor, dx) = if is_flipped { ("end", "-4") } else { ("start", "4") };
        canvas.push_svg(format_args!(
            "<text class=\"phase\" x=\"{}\" dx=\"{dx}\" y=\"{y}\" text-anchor=\"{anchor}\">{caption}<title>{}</title></text>",
            scale.svg_x_percent(*at_us),
            HtmlEscaped(title)
        ));
    }
    if let Some(violation) = &outcome.violation {
        draw_violation_label(canvas, violation.invariant, violation.at_us);
    }
    draw_tick_marks(canvas);
}

fn draw_violation_label(canvas: &mut TimelineCanvas, invariant: &str, at_us: u64) {
    let caption = format!("{invariant} violated at {}", format_time_us(at_us));
    let top = canvas.add_row(
        AXIS_LABEL_ROW_HEIGHT_PX,
        &RowLabel { text: "violation", is_highlighted: true, ..RowLabel::default() },
    );
    let is_flipped = canvas.time_scale.place_time_label(at_us, &caption).is_left_of_time_mark;
    let (anchor, dx) = if is_flipped { ("end", "-6") } else { ("start", "6") };
    canvas.push_svg(format_args!(
        "<text class=\"break-flag\" x=\"{}\" dx=\"{dx}\" y=\"{}\" text-anchor=\"{anchor}\">{}</text>",
        canvas.time_scale.svg_x_percent(at_us),
        top + 12,
        HtmlEscaped(&caption)
    ));
}

fn draw_tick_marks(canvas: &mut TimelineCanvas) {
    let top = canvas.add_row(18, &RowLabel { text: "simulated time", ..RowLabel::default() });
    let (step_us, subdivisions) = choose_tick_mark_interval(canvas.time_scale.end_us());
    let minor_step_us = step_us / subdivisions;
    for number in 0..=canvas.time_scale.end_us() / minor_step_us {
        let at_us = number * minor_step_us;
        let is_major = number % subdivisions == 0;
        let class = if is_major { "tick" } else { "tick fine" };
        let x = canvas.time_scale.svg_x_percent(at_us);
        let label = format_tick_mark_label(at_us, step_us);
        let low = top + 14;
        let high = top + 18;
        canvas.push_svg(format_args!(
            "<line class=\"{class}\" x1=\"{x}\" x2=\"{x}\" y1=\"{low}\" y2=\"{high}\"/>"
        ));
        // Omit labels near the right edge, where they would be clipped.
        if canvas.time_scale.position_ppm(at_us) < 965_000 {
            let y = top + 12;
            canvas.push_svg(format_args!(
                "<text class=\"{class}\" x=\"{x}\" dx=\"3\" y=\"{y}\">{label}</text>"
            ));
        }
    }
}

/// Returns the time between the axis's major tick marks in microseconds, and the number of minor subdivisions
/// between two marks.
///
/// Intervals below a minute are 1, 2 or 5 times a power of ten. Longer intervals are round numbers of minutes
/// or hours.
fn choose_tick_mark_interval(end_us: u64) -> (u64, u64) {
    const SECOND_US: u64 = 1_000_000;
    const LONG_TICK_INTERVALS_AND_SUBDIVISIONS: [(u64, u64); 9] = [
        (60 * SECOND_US, 4),
        (120 * SECOND_US, 4),
        (300 * SECOND_US, 5),
        (600 * SECOND_US, 5),
        (1_800 * SECOND_US, 6),
        (3_600 * SECOND_US, 4),
        (2 * 3_600 * SECOND_US, 4),
        (6 * 3_600 * SECOND_US, 6),
        (24 * 3_600 * SECOND_US, 4),
    ];
    let interval_us_min = end_us / MAJOR_TICK_MARK_COUNT_TARGET;
    if interval_us_min > 30 * SECOND_US {
        return LONG_TICK_INTERVALS_AND_SUBDIVISIONS
            .into_iter()
            .find(|(step, _)| *step >= interval_us_min)
            .unwrap_or((end_us / MAJOR_TICK_MARK_COUNT_TARGET, 4));
    }
    let mut power = 1_000;
    loop {
        for (multiplier, subdivisions) in [(1, 5), (2, 4), (5, 5)] {
            if power * multiplier >= interval_us_min {
                return (power * multiplier, subdivisions);
            }
        }
        power *= 10;
    }
}

fn format_tick_mark_label(at_us: u64, step_us: u64) -> String {
    let ms = at_us / 1_000;
    match step_us {
        0..1_000_000 => format!("{}.{:03} s", ms / 1_000, ms % 1_000),
        1_000_000..60_000_000 if ms.is_multiple_of(1_000) => format!("{} s", ms / 1_000),
        1_000_000..60_000_000 => format!("{}.{} s", ms / 1_000, ms % 1_000 / 100),
        60_000_000..3_600_000_000 => format!("{}:{:02}", ms / 60_000, ms / 1_000 % 60),
        _ => format!("{} h {:02}", ms / 3_600_000, ms / 60_000 % 60),
    }
}

/// Returns the SVG that shades the timeline's background differently for each phase of the run.
pub(super) fn render_phase_shading(outcome: &RunOutcome, scale: TimeScale, height: u32) -> String {
    let mut svg = String::new();
    for PhaseSpan { phase, start_and_end_us } in phase_spans(outcome) {
        let x = scale.svg_x_percent(start_and_end_us.0);
        let width = scale.svg_width_percent(start_and_end_us.0, start_and_end_us.1);
        let class = phase_name(phase);
        svg.push_str(&format!(
            "<rect class=\"p-{class}\" x=\"{x}\" y=\"0\" width=\"{width}\" height=\"{height}\"/>\
             <line class=\"p-edge\" x1=\"{x}\" x2=\"{x}\" y1=\"0\" y2=\"{height}\"/>\n"
        ));
    }
    svg
}

/// Returns the SVG for a vertical line at the time of the invariant violation, or an empty string if the run
/// passed.
pub(super) fn render_violation_line(outcome: &RunOutcome, scale: TimeScale, height: u32) -> String {
    outcome.violation.as_ref().map_or_else(String::new, |violation| {
        let x = scale.svg_x_percent(violation.at_us);
        let title = format!("{} violated at {}", violation.invariant, format_time_us(violation.at_us));
        format!(
            "<line class=\"break\" x1=\"{x}\" x2=\"{x}\" y1=\"0\" y2=\"{height}\"><title>{}</title></line>\n",
            HtmlEscaped(&title)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::{choose_tick_mark_interval, format_tick_mark_label};

    #[test]
    fn places_ticks_at_round_times() {
        assert_eq!(choose_tick_mark_interval(45_000_000), (5_000_000, 5));
        assert_eq!(choose_tick_mark_interval(150_000), (20_000, 4));
        assert_eq!(choose_tick_mark_interval(3_600_000_000), (600_000_000, 5));
        assert_eq!(format_tick_mark_label(2_500_000, 5_000_000), "2.5 s");
        assert_eq!(format_tick_mark_label(90_000_000, 60_000_000), "1:30");
    }
}
