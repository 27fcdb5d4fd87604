//! Builds the timeline row by row as two adjacent SVG drawings: a fixed column of labels, and a scrollable
//! chart.

use std::fmt::Display;

use super::escape::{HtmlEscaped, truncate_with_ellipsis};
use super::time::TimeScale;

/// The width of the column of row labels to the left of the timeline, in pixels.
pub(super) const LABEL_COLUMN_WIDTH_PX: u32 = 236;
/// The number of characters that fit in a row label. Longer labels are truncated.
const ROW_LABEL_CHARS_MAX: usize = 35;

/// The SVG drawing of the timeline, which is built row by row from top to bottom.
pub(super) struct TimelineCanvas {
    /// The mapping from simulated time to horizontal position.
    pub(super) time_scale: TimeScale,
    labels_svg: String,
    chart_svg: String,
    next_row_y: u32,
}

impl TimelineCanvas {
    pub(super) fn new(time_scale: TimeScale) -> Self {
        Self { time_scale, labels_svg: String::new(), chart_svg: String::new(), next_row_y: 0 }
    }

    /// Returns the height of the drawing so far, in pixels.
    pub(super) fn height(&self) -> u32 {
        self.next_row_y
    }

    /// Returns two pieces of SVG markup: the column of row labels, and the chart.
    pub(super) fn into_svg(self) -> (String, String) {
        (self.labels_svg, self.chart_svg)
    }

    /// Adds empty vertical space.
    pub(super) fn add_vertical_gap(&mut self, pixels: u32) {
        self.next_row_y += pixels;
    }

    /// Starts a section with a heading and a horizontal rule.
    pub(super) fn add_heading(&mut self, text: &str) {
        self.next_row_y += 14;
        let y = self.next_row_y + 13;
        let text = HtmlEscaped(text);
        self.labels_svg.push_str(&format!("<text class=\"heading\" x=\"0\" y=\"{y}\">{text}</text>\n"));
        self.chart_svg.push_str(&format!(
            "<line class=\"rule\" x1=\"0\" x2=\"100%\" y1=\"{0}\" y2=\"{0}\"/>\n",
            self.next_row_y
        ));
        self.next_row_y += 20;
    }

    /// Adds a labeled row, and returns the y coordinate of its top edge.
    pub(super) fn add_row(&mut self, height: u32, label: &RowLabel<'_>) -> u32 {
        let top = self.next_row_y;
        let y = top + height / 2 + 4;
        let short = truncate_with_ellipsis(label.text, ROW_LABEL_CHARS_MAX);
        let title = if label.tooltip.is_empty() { label.text } else { label.tooltip };
        let class = if label.is_highlighted { " class=\"strong\"" } else { "" };
        self.labels_svg.push_str(&format!(
            "<text{class} x=\"10\" y=\"{y}\">{}<title>{}</title></text>\n",
            HtmlEscaped(&short),
            HtmlEscaped(title)
        ));
        if !label.secondary_text.is_empty() {
            let x = LABEL_COLUMN_WIDTH_PX - 10;
            let aside = HtmlEscaped(label.secondary_text);
            self.labels_svg.push_str(&format!("<text class=\"aside\" x=\"{x}\" y=\"{y}\">{aside}</text>\n"));
        }
        self.next_row_y += height;
        top
    }

    /// Draws a horizontal bar that covers a time span. The bar's text is drawn only if it fits inside the
    /// bar.
    pub(super) fn draw_bar(
        &mut self,
        (from_us, to_us): (u64, u64),
        (y, height): (u32, u32),
        style: &BarStyle<'_>,
    ) {
        let x = self.time_scale.svg_x_percent(from_us);
        let width = self.time_scale.svg_width_percent(from_us, to_us);
        let class = style.css_class;
        let title = HtmlEscaped(style.tooltip);
        self.chart_svg.push_str(&format!(
            "<rect class=\"{class}\" x=\"{x}\" y=\"{y}\" width=\"{width}\" height=\"{height}\"><title>{title}</title></rect>\n"
        ));
        if !style.text.is_empty() && self.time_scale.label_fits_in_span(from_us, to_us, style.text) {
            let baseline_y = y + height / 2 + 4;
            let words = HtmlEscaped(style.text);
            let text_class = format!("in-bar on-{class}");
            self.chart_svg.push_str(&format!(
                "<text class=\"{text_class}\" x=\"{x}\" dx=\"5\" y=\"{baseline_y}\">{words}</text>\n"
            ));
        }
    }

    /// Draws a symbol at the time `at_us`, vertically centered on `y`.
    pub(super) fn draw_symbol(&mut self, at_us: u64, y: u32, symbol: &str, tooltip: &str) {
        let x = self.time_scale.svg_x_percent(at_us);
        let tooltip = HtmlEscaped(tooltip);
        self.chart_svg.push_str(&format!(
            "<use href=\"#{symbol}\" class=\"{symbol}\" x=\"{x}\" y=\"{y}\"><title>{tooltip}</title></use>\n"
        ));
    }

    /// Appends arbitrary SVG markup to the chart.
    pub(super) fn push_svg(&mut self, svg: impl Display) {
        self.chart_svg.push_str(&format!("{svg}\n"));
    }
}

/// The label to the left of a timeline row.
#[derive(Default)]
pub(super) struct RowLabel<'a> {
    /// The label's main text, which is truncated if it is too long.
    pub(super) text: &'a str,
    /// Smaller text at the right edge of the label column.
    pub(super) secondary_text: &'a str,
    /// The text shown on hover. If it is empty, `text` is shown instead.
    pub(super) tooltip: &'a str,
    /// Whether to emphasize the label, because the row is involved in the run's invariant violation.
    pub(super) is_highlighted: bool,
}

/// The CSS class, text and tooltip of a timeline bar.
pub(super) struct BarStyle<'a> {
    /// The bar's CSS class.
    pub(super) css_class: &'a str,
    /// The text to draw inside the bar, if it fits.
    pub(super) text: &'a str,
    /// The text shown when the pointer hovers over the bar.
    pub(super) tooltip: &'a str,
}

/// Assigns each span to a row, so that the spans in a row do not overlap. Returns each span's row index and
/// the number of rows.
pub(super) fn pack_spans_into_rows(spans: &[(u64, u64)]) -> (Vec<usize>, usize) {
    let mut free_from: Vec<u64> = Vec::new();
    let rows = spans
        .iter()
        .map(|(from, to)| {
            let row = free_from.iter().position(|free| free <= from).unwrap_or(free_from.len());
            if row == free_from.len() {
                free_from.push(0);
            }
            // An empty span still occupies its start, so that two spans at the same position get different
            // rows.
            free_from[row] = (*to).max(from + 1);
            row
        })
        .collect();
    (rows, free_from.len())
}

#[cfg(test)]
mod tests {
    use super::pack_spans_into_rows;

    #[test]
    fn assigns_overlapping_spans_to_different_rows() {
        assert_eq!(pack_spans_into_rows(&[(0, 10), (5, 8), (8, 9), (10, 12)]), (vec![0, 1, 1, 0], 2));
        assert_eq!(pack_spans_into_rows(&[]), (vec![], 0));
    }
}
