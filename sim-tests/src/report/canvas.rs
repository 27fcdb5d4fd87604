//! Builds the timeline row by row as two adjacent SVG drawings: a fixed column of labels, and a scrollable
//! chart.

use std::fmt::Display;

use super::escape::{Escaped, shortened};
use super::time::Scale;

/// The width of the label column, in pixels.
pub(super) const LABELS_PX: u32 = 236;
/// The number of characters that fit in the label column.
const LABEL_LETTERS_MAX: usize = 35;

/// A timeline drawing that is built from top to bottom.
pub(super) struct Canvas {
    /// The mapping from simulated time to horizontal position.
    pub(super) scale: Scale,
    labels: String,
    marks: String,
    y: u32,
}

impl Canvas {
    pub(super) fn new(scale: Scale) -> Self {
        Self { scale, labels: String::new(), marks: String::new(), y: 0 }
    }

    /// Returns the height of the drawing so far, in pixels.
    pub(super) fn height(&self) -> u32 {
        self.y
    }

    /// Returns the SVG markup of the label column and of the chart.
    pub(super) fn parts(self) -> (String, String) {
        (self.labels, self.marks)
    }

    /// Adds empty vertical space.
    pub(super) fn gap(&mut self, pixels: u32) {
        self.y += pixels;
    }

    /// Starts a section with a heading and a horizontal rule.
    pub(super) fn heading(&mut self, text: &str) {
        self.y += 14;
        let (y, text) = (self.y + 13, Escaped(text));
        self.labels.push_str(&format!("<text class=\"heading\" x=\"0\" y=\"{y}\">{text}</text>\n"));
        self.marks.push_str(&format!(
            "<line class=\"rule\" x1=\"0\" x2=\"100%\" y1=\"{0}\" y2=\"{0}\"/>\n",
            self.y
        ));
        self.y += 20;
    }

    /// Adds a labeled row, and returns the y coordinate of its top edge.
    pub(super) fn row(&mut self, height: u32, label: &Label<'_>) -> u32 {
        let top = self.y;
        let y = top + height / 2 + 4;
        let short = shortened(label.text, LABEL_LETTERS_MAX);
        let title = if label.title.is_empty() { label.text } else { label.title };
        let class = if label.strong { " class=\"strong\"" } else { "" };
        self.labels.push_str(&format!(
            "<text{class} x=\"10\" y=\"{y}\">{}<title>{}</title></text>\n",
            Escaped(&short),
            Escaped(title)
        ));
        if !label.aside.is_empty() {
            let (x, aside) = (LABELS_PX - 10, Escaped(label.aside));
            self.labels.push_str(&format!("<text class=\"aside\" x=\"{x}\" y=\"{y}\">{aside}</text>\n"));
        }
        self.y += height;
        top
    }

    /// Draws a bar over a time span. The bar's text is drawn only if it fits.
    pub(super) fn bar(&mut self, (from_us, to_us): (u64, u64), (y, height): (u32, u32), look: &Look<'_>) {
        let (x, width) = (self.scale.x(from_us), self.scale.width(from_us, to_us));
        let (class, title) = (look.class, Escaped(look.title));
        self.marks.push_str(&format!(
            "<rect class=\"{class}\" x=\"{x}\" y=\"{y}\" width=\"{width}\" height=\"{height}\"><title>{title}</title></rect>\n"
        ));
        if !look.words.is_empty() && self.scale.fits(from_us, to_us, look.words) {
            let (base, words) = (y + height / 2 + 4, Escaped(look.words));
            let words_class = format!("in-bar on-{class}");
            self.marks.push_str(&format!(
                "<text class=\"{words_class}\" x=\"{x}\" dx=\"5\" y=\"{base}\">{words}</text>\n"
            ));
        }
    }

    /// Draws a symbol at the time `at_us`, vertically centered on `y`.
    pub(super) fn mark(&mut self, at_us: u64, y: u32, symbol: &str, title: &str) {
        let (x, title) = (self.scale.x(at_us), Escaped(title));
        self.marks.push_str(&format!(
            "<use href=\"#{symbol}\" class=\"{symbol}\" x=\"{x}\" y=\"{y}\"><title>{title}</title></use>\n"
        ));
    }

    /// Appends arbitrary SVG markup to the chart.
    pub(super) fn draw(&mut self, svg: impl Display) {
        self.marks.push_str(&format!("{svg}\n"));
    }
}

/// The label to the left of a timeline row.
#[derive(Default)]
pub(super) struct Label<'a> {
    /// The label's main text, which is truncated if it is too long.
    pub(super) text: &'a str,
    /// Smaller text at the right edge of the label column.
    pub(super) aside: &'a str,
    /// The text shown on hover. If it is empty, `text` is shown instead.
    pub(super) title: &'a str,
    /// Whether to emphasize the label, because the row is involved in the violation.
    pub(super) strong: bool,
}

/// The CSS class, text and tooltip of a timeline bar.
pub(super) struct Look<'a> {
    /// The bar's CSS class.
    pub(super) class: &'a str,
    /// The text to draw inside the bar, if it fits.
    pub(super) words: &'a str,
    /// The text shown when the pointer hovers over the bar.
    pub(super) title: &'a str,
}

/// Assigns each span to a row, so that the spans in a row do not overlap. Returns each span's row index and
/// the number of rows.
pub(super) fn packed(spans: &[(u64, u64)]) -> (Vec<usize>, usize) {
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
    use super::packed;

    #[test]
    fn spans_that_overlap_lie_in_different_rows() {
        assert_eq!(packed(&[(0, 10), (5, 8), (8, 9), (10, 12)]), (vec![0, 1, 1, 0], 2));
        assert_eq!(packed(&[]), (vec![], 0));
    }
}
