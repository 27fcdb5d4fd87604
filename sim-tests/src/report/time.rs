//! Converts simulated times to positions on the timeline and to readable text.

use crate::internal::record::RunOutcome;

/// Maps simulated time to a horizontal position on the timeline. Positions are percentages, so zooming
/// stretches the chart but not its text.
#[derive(Clone, Copy)]
pub(super) struct TimeScale {
    end_us: u64,
}

/// Where to draw a text label that marks a point in time on the timeline.
pub(super) struct TimeLabelPlacement {
    /// The label's left and right edges, in millionths of the timeline's width.
    pub(super) left_and_right_edges_ppm: (u64, u64),
    /// Whether the label is drawn to the left of the time that it marks. By default, it is drawn to the
    /// right.
    pub(super) is_left_of_time_mark: bool,
}

/// The timeline's width at the default zoom, in pixels. It is used only to estimate whether text fits.
const DEFAULT_TIMELINE_WIDTH_PX: u64 = 980;
/// The timeline's width in a narrow browser window, in pixels.
const NARROW_WINDOW_TIMELINE_WIDTH_PX: u64 = 680;
/// The minimum width that keeps a bar visible, in millionths of the timeline's width.
const BAR_WIDTH_PPM_MIN: u64 = 1_500;

impl TimeScale {
    /// Creates a scale that covers the whole run, plus a 1% margin at the end.
    pub(super) fn new(outcome: &RunOutcome) -> Self {
        let last_us = outcome.timeline.last().map_or(0, |(at_us, _)| *at_us);
        let violation_us = outcome.violation.as_ref().map_or(0, |violation| violation.at_us);
        let end_us = outcome.simulated_duration_us.max(last_us).max(violation_us).max(1_000);
        Self { end_us: end_us.saturating_add(end_us / 100) }
    }

    /// Returns the time at the timeline's right edge, in microseconds.
    pub(super) fn end_us(self) -> u64 {
        self.end_us
    }

    /// Returns the horizontal position of `at_us`, in millionths of the timeline's width.
    pub(super) fn position_ppm(self, at_us: u64) -> u64 {
        let ppm = u128::from(at_us.min(self.end_us)) * 1_000_000 / u128::from(self.end_us);
        u64::try_from(ppm).unwrap_or(1_000_000)
    }

    /// Returns the horizontal position of `at_us` as an SVG coordinate, such as `12.345%`.
    pub(super) fn svg_x_percent(self, at_us: u64) -> String {
        format_ppm_as_percent(self.position_ppm(at_us))
    }

    /// Returns the width of a time span as an SVG percentage, at least wide enough to be visible.
    pub(super) fn svg_width_percent(self, from_us: u64, to_us: u64) -> String {
        format_ppm_as_percent(
            (self.position_ppm(to_us).saturating_sub(self.position_ppm(from_us))).max(BAR_WIDTH_PPM_MIN),
        )
    }

    /// Returns whether the text `label` fits inside a bar from `from_us` to `to_us`, at the default zoom.
    pub(super) fn label_fits_in_span(self, from_us: u64, to_us: u64, label: &str) -> bool {
        let available_ppm = self.position_ppm(to_us).saturating_sub(self.position_ppm(from_us));
        Self::estimate_label_width_ppm(label) <= available_ppm
    }

    /// Places a label to the right of the time `at_us`. If the label would cross the timeline's right edge,
    /// places it to the left instead.
    pub(super) fn place_time_label(self, at_us: u64, text: &str) -> TimeLabelPlacement {
        let at = self.position_ppm(at_us);
        let width = Self::worst_case_label_width_ppm(text);
        if at + width > 1_000_000 {
            return TimeLabelPlacement {
                left_and_right_edges_ppm: (at.saturating_sub(width), at),
                is_left_of_time_mark: true,
            };
        }
        TimeLabelPlacement { left_and_right_edges_ppm: (at, at + width), is_left_of_time_mark: false }
    }

    /// Returns the maximum width that a label with this text can need on the time axis, in millionths of the
    /// timeline's width. It assumes bold text and a narrow browser window.
    fn worst_case_label_width_ppm(text: &str) -> u64 {
        (text.chars().count() as u64 * 8 + 10) * 1_000_000 / NARROW_WINDOW_TIMELINE_WIDTH_PX
    }

    /// Estimates the width of `label` in the small font that bars use, in millionths of the timeline's width.
    pub(super) fn estimate_label_width_ppm(label: &str) -> u64 {
        (label.chars().count() as u64 * 6 + 10) * 1_000_000 / DEFAULT_TIMELINE_WIDTH_PX
    }
}

/// Formats a value in millionths as a percentage with up to three decimals.
pub(super) fn format_ppm_as_percent(ppm: u64) -> String {
    let whole = ppm / 10_000;
    let rest = ppm % 10_000 / 10;
    if rest == 0 { format!("{whole}%") } else { format!("{whole}.{rest:03}%") }
}

/// Formats a time or duration, such as `850 ms`, `12.345 s`, `4 min 12.5 s` or `6 h 0 min`.
pub(super) fn format_time_us(us: u64) -> String {
    let ms = us / 1_000;
    let seconds = us / 1_000_000;
    match seconds {
        0 if us == 0 => "0 s".into(),
        0 if ms < 10 => format!("{} ms", format_up_to_three_decimals(ms, us % 1_000)),
        0 => format!("{ms} ms"),
        1..120 => format!("{} s", format_up_to_three_decimals(seconds, ms % 1_000)),
        120..7_200 => format!("{} min {}.{} s", seconds / 60, seconds % 60, ms % 1_000 / 100),
        _ => format!("{} h {} min", seconds / 3_600, seconds % 3_600 / 60),
    }
}

/// Formats a number with up to three decimals, without trailing zeros.
fn format_up_to_three_decimals(whole: u64, thousandths: u64) -> String {
    let number = format!("{whole}.{thousandths:03}");
    number.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Formats a time offset with its sign, such as `+250 ms`.
pub(super) fn format_offset_ms(ms: i64) -> String {
    let sign = if ms < 0 { '−' } else { '+' };
    format!("{sign}{}", format_time_us(ms.unsigned_abs().saturating_mul(1_000)))
}

#[cfg(test)]
mod tests {
    use super::{TimeScale, format_offset_ms, format_ppm_as_percent, format_time_us};

    #[test]
    fn formats_times_in_suitable_units() {
        let read: Vec<String> = [0, 1_250, 850_000, 12_345_678, 252_500_000, 21_600_000_000]
            .into_iter()
            .map(format_time_us)
            .collect();
        assert_eq!(read, ["0 s", "1.25 ms", "850 ms", "12.345 s", "4 min 12.5 s", "6 h 0 min"]);
        assert_eq!(format_offset_ms(-250), "−250 ms");
    }

    #[test]
    fn marker_labels_stay_within_timeline() {
        let scale = TimeScale { end_us: 1_000 };
        for at_us in 0..=1_000 {
            let flag = scale.place_time_label(at_us, "comparison");
            assert!(
                flag.left_and_right_edges_ppm.0 < flag.left_and_right_edges_ppm.1
                    && flag.left_and_right_edges_ppm.1 <= 1_000_000,
                "{at_us}"
            );
            assert_eq!(flag.is_left_of_time_mark, at_us > 867, "{at_us}");
        }
    }

    #[test]
    fn formats_whole_percentages_without_decimals() {
        assert_eq!(
            [format_ppm_as_percent(500_000), format_ppm_as_percent(123_450), format_ppm_as_percent(10)],
            ["50%", "12.345%", "0.001%"]
        );
    }
}
