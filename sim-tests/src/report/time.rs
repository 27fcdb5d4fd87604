//! Converts simulated times to positions on the timeline and to readable text.

use crate::record::Outcome;

/// Maps simulated time to a horizontal position on the timeline. Positions are percentages, so zooming
/// stretches the chart but not its text.
#[derive(Clone, Copy)]
pub(super) struct Scale {
    end_us: u64,
}

/// The position of a label next to a point in time.
pub(super) struct Flag {
    /// The label's left and right edges, in millionths of the timeline's width.
    pub(super) edges: (u64, u64),
    /// Whether the label is to the left of its point in time, instead of to the right.
    pub(super) turned: bool,
}

/// The timeline's width at the default zoom, in pixels. It is used only to estimate whether text fits.
const WIDTH_PX: u64 = 980;
/// The timeline's width in a narrow window, in pixels.
const NARROW_PX: u64 = 680;
/// The minimum width that keeps a bar visible, in millionths of the timeline's width.
const NARROWEST_PPM: u64 = 1_500;

impl Scale {
    /// Creates a scale that covers the whole run, plus a 1% margin at the end.
    pub(super) fn new(outcome: &Outcome) -> Self {
        let last_us = outcome.timeline.last().map_or(0, |(at_us, _)| *at_us);
        let broken_us = outcome.violation.as_ref().map_or(0, |violation| violation.at_us);
        let end_us = outcome.simulated_us.max(last_us).max(broken_us).max(1_000);
        Self { end_us: end_us.saturating_add(end_us / 100) }
    }

    /// Returns the time at the timeline's right edge, in microseconds.
    pub(super) fn end_us(self) -> u64 {
        self.end_us
    }

    /// Returns the position of a time, in millionths of the timeline's width.
    pub(super) fn ppm(self, at_us: u64) -> u64 {
        let ppm = u128::from(at_us.min(self.end_us)) * 1_000_000 / u128::from(self.end_us);
        u64::try_from(ppm).unwrap_or(1_000_000)
    }

    /// Returns the position of a time as an SVG coordinate, such as `12.345%`.
    pub(super) fn x(self, at_us: u64) -> String {
        percent(self.ppm(at_us))
    }

    /// Returns the width of a time span as an SVG percentage, at least wide enough to be visible.
    pub(super) fn width(self, from_us: u64, to_us: u64) -> String {
        percent((self.ppm(to_us).saturating_sub(self.ppm(from_us))).max(NARROWEST_PPM))
    }

    /// Returns whether a small label fits in a time span at the default zoom.
    pub(super) fn fits(self, from_us: u64, to_us: u64, label: &str) -> bool {
        let room = self.ppm(to_us).saturating_sub(self.ppm(from_us));
        Self::label_ppm(label) <= room
    }

    /// Positions a label to the right of a point in time, or to the left if it would cross the timeline's
    /// right edge.
    pub(super) fn flag(self, at_us: u64, words: &str) -> Flag {
        let (at, width) = (self.ppm(at_us), Self::flag_ppm(words));
        if at + width > 1_000_000 {
            return Flag { edges: (at.saturating_sub(width), at), turned: true };
        }
        Flag { edges: (at, at + width), turned: false }
    }

    /// Returns an upper bound for a marker label's width, in millionths of the timeline's width. The bound
    /// allows for bold text and a narrow window.
    fn flag_ppm(words: &str) -> u64 {
        (words.chars().count() as u64 * 8 + 10) * 1_000_000 / NARROW_PX
    }

    /// Estimates the width of a small label, in millionths of the timeline's width.
    pub(super) fn label_ppm(label: &str) -> u64 {
        (label.chars().count() as u64 * 6 + 10) * 1_000_000 / WIDTH_PX
    }
}

/// Formats a value in millionths as a percentage with up to three decimals.
pub(super) fn percent(ppm: u64) -> String {
    let (whole, rest) = (ppm / 10_000, ppm % 10_000 / 10);
    if rest == 0 { format!("{whole}%") } else { format!("{whole}.{rest:03}%") }
}

/// Formats a time or duration, such as `850 ms`, `12.345 s`, `4 min 12.5 s` or `6 h 0 min`.
pub(super) fn spoken(us: u64) -> String {
    let (ms, seconds) = (us / 1_000, us / 1_000_000);
    match seconds {
        0 if us == 0 => "0 s".into(),
        0 if ms < 10 => format!("{} ms", trimmed(ms, us % 1_000)),
        0 => format!("{ms} ms"),
        1..120 => format!("{} s", trimmed(seconds, ms % 1_000)),
        120..7_200 => format!("{} min {}.{} s", seconds / 60, seconds % 60, ms % 1_000 / 100),
        _ => format!("{} h {} min", seconds / 3_600, seconds % 3_600 / 60),
    }
}

/// Formats a number with up to three decimals, without trailing zeros.
fn trimmed(whole: u64, thousandths: u64) -> String {
    let number = format!("{whole}.{thousandths:03}");
    number.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Formats an offset with its sign, such as `+250 ms`.
pub(super) fn spoken_offset(ms: i64) -> String {
    let sign = if ms < 0 { '−' } else { '+' };
    format!("{sign}{}", spoken(ms.unsigned_abs().saturating_mul(1_000)))
}

#[cfg(test)]
mod tests {
    use super::{Scale, percent, spoken, spoken_offset};

    #[test]
    fn times_read_well() {
        let read: Vec<String> =
            [0, 1_250, 850_000, 12_345_678, 252_500_000, 21_600_000_000].into_iter().map(spoken).collect();
        assert_eq!(read, ["0 s", "1.25 ms", "850 ms", "12.345 s", "4 min 12.5 s", "6 h 0 min"]);
        assert_eq!(spoken_offset(-250), "−250 ms");
    }

    #[test]
    fn flags_stay_on_the_canvas() {
        let scale = Scale { end_us: 1_000 };
        for at_us in 0..=1_000 {
            let flag = scale.flag(at_us, "comparison");
            assert!(flag.edges.0 < flag.edges.1 && flag.edges.1 <= 1_000_000, "{at_us}");
            assert_eq!(flag.turned, at_us > 867, "{at_us}");
        }
    }

    #[test]
    fn percentages_have_no_idle_digits() {
        assert_eq!([percent(500_000), percent(123_450), percent(10)], ["50%", "12.345%", "0.001%"]);
    }
}
