//! Draws memory and disk usage over time as an SVG chart that is readable on light and dark pages. The
//! latency chart shares its size, colors and helpers.

use std::fmt::Write;
use std::path::Path;

use sojourn_toolkit::error::CliError;

use crate::report::{BYTES_PER_MIB, BenchReport};

pub(super) const CHART_WIDTH_PX: f64 = 860.0;
pub(super) const CHART_HEIGHT_PX: f64 = 424.0;
pub(super) const SERIES_COLORS: [&str; 2] = ["#0969da", "#bc4c00"];
/// The space to the left of the plot area, for the axis labels, in pixels.
const MARGIN_LEFT_PX: f64 = 64.0;
const MARGIN_RIGHT_PX: f64 = 16.0;
const MARGIN_TOP_PX: f64 = 64.0;
const MARGIN_BOTTOM_PX: f64 = 84.0;
/// The number of text rows below the chart for the names of the benchmark's phases. A name that would overlap
/// another moves down a row.
const PHASE_LABEL_ROWS: usize = 4;
const LABEL_ROW_HEIGHT_PX: f64 = 15.0;
const LETTER_WIDTH_PX: f64 = 8.0;
const Y_AXIS_INTERVAL_COUNT: f64 = 5.0;

/// The memory and disk usage at one point in time.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemoryAndDiskSample {
    /// The time since the benchmark started, in seconds.
    pub(super) elapsed_s: f64,
    /// The resident memory of the node process, in bytes.
    pub(super) resident_memory_bytes: u64,
    /// The size of the node's data directory, in bytes.
    pub(super) disk_bytes: u64,
}

/// A stage of the benchmark, which the chart marks with a labeled vertical line.
#[derive(Clone, Copy, Debug)]
pub(super) struct BenchmarkPhase {
    /// The phase's one-word label in the chart.
    pub(super) name: &'static str,
    /// The time at which the phase began, in seconds since the benchmark started.
    pub(super) start_s: f64,
}

/// A line in the chart: its legend label, its color, and a function that returns its value for a sample.
type ChartSeries = (&'static str, &'static str, fn(&MemoryAndDiskSample) -> u64);

/// The ranges of the two axes, used to convert values to pixel coordinates.
struct AxisScale {
    x_axis_max_s: f64,
    y_axis_max_mib: f64,
}

impl AxisScale {
    fn x_coordinate(&self, elapsed_s: f64) -> f64 {
        MARGIN_LEFT_PX + (CHART_WIDTH_PX - MARGIN_LEFT_PX - MARGIN_RIGHT_PX) * elapsed_s / self.x_axis_max_s
    }

    fn y_coordinate(&self, mib: f64) -> f64 {
        CHART_HEIGHT_PX
            - MARGIN_BOTTOM_PX
            - (CHART_HEIGHT_PX - MARGIN_TOP_PX - MARGIN_BOTTOM_PX) * mib / self.y_axis_max_mib
    }
}

/// Renders an SVG chart of memory and disk usage over time, with a vertical line at the start of each
/// benchmark phase.
pub(super) fn render_svg(title: &str, samples: &[MemoryAndDiskSample], phases: &[BenchmarkPhase]) -> String {
    let highest =
        samples.iter().map(|it| it.resident_memory_bytes.max(it.disk_bytes)).max().unwrap_or_default();
    let scale = AxisScale {
        x_axis_max_s: samples.last().map_or(1.0, |last| last.elapsed_s).max(1.0),
        y_axis_max_mib: round_up_axis_limit(highest as f64 / BYTES_PER_MIB),
    };
    let mut svg = start_svg(title);
    let mut push_line = |line: String| {
        // Writing to a string does not fail.
        let _ = writeln!(svg, "{line}");
    };
    for line in 0..=Y_AXIS_INTERVAL_COUNT as u32 {
        let mib = scale.y_axis_max_mib * f64::from(line) / Y_AXIS_INTERVAL_COUNT;
        let y = scale.y_coordinate(mib);
        push_line(format!(
            "<path d=\"M{MARGIN_LEFT_PX} {y:.1}H{:.1}\" stroke=\"#d0d7de\"/><text x=\"{:.1}\" y=\"{:.1}\" \
             text-anchor=\"end\" fill=\"#57606a\">{mib:.0}</text>",
            CHART_WIDTH_PX - MARGIN_RIGHT_PX,
            MARGIN_LEFT_PX - 8.0,
            y + 4.0
        ));
    }
    push_line(format!(
        "<text x=\"{:.1}\" y=\"{}\" text-anchor=\"end\" fill=\"#57606a\">MiB</text>",
        MARGIN_LEFT_PX - 8.0,
        MARGIN_TOP_PX - 12.0
    ));
    // For each row, the x coordinate at which its last label ends.
    let mut row_ends = [f64::MIN; PHASE_LABEL_ROWS];
    for phase in phases {
        let x = scale.x_coordinate(phase.start_s);
        let row = row_ends.iter().position(|end| *end < x).unwrap_or_default();
        row_ends[row] = x + LETTER_WIDTH_PX * phase.name.len() as f64;
        let y = CHART_HEIGHT_PX - MARGIN_BOTTOM_PX + LABEL_ROW_HEIGHT_PX * (row + 1) as f64;
        push_line(format!(
            "<path d=\"M{x:.1} {MARGIN_TOP_PX}V{:.1}\" stroke=\"#8c959f\" stroke-dasharray=\"3 3\"/><text x=\"{:.1}\" \
             y=\"{:.1}\" fill=\"#57606a\">{}</text>",
            y,
            x + 4.0,
            y,
            escape_xml(phase.name)
        ));
    }
    let series: [ChartSeries; 2] = [
        ("process memory", SERIES_COLORS[0], |sample| sample.resident_memory_bytes),
        ("data directory", SERIES_COLORS[1], |sample| sample.disk_bytes),
    ];
    for ((name, color, value_of), x) in series.into_iter().zip([MARGIN_LEFT_PX, MARGIN_LEFT_PX + 190.0]) {
        let points = samples.iter().map(|it| {
            format!(
                "{:.1},{:.1}",
                scale.x_coordinate(it.elapsed_s),
                scale.y_coordinate(value_of(it) as f64 / BYTES_PER_MIB)
            )
        });
        let points: Vec<String> = points.collect();
        push_line(format!(
            "<polyline fill=\"none\" stroke=\"{color}\" stroke-width=\"2\" points=\"{}\"/>",
            points.join(" ")
        ));
        push_line(format!(
            "<path d=\"M{x:.1} 38h18\" stroke=\"{color}\" stroke-width=\"3\"/><text x=\"{:.1}\" y=\"42\" \
             fill=\"#1b1f24\">{name}</text>",
            x + 24.0
        ));
    }
    push_line(format!(
        "<text x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"end\" fill=\"#57606a\">{:.0} s</text>",
        CHART_WIDTH_PX - MARGIN_RIGHT_PX,
        CHART_HEIGHT_PX - 6.0,
        scale.x_axis_max_s
    ));
    svg + "</svg>\n"
}

/// Returns the start of an SVG document, with the background and the title.
pub(super) fn start_svg(title: &str) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {CHART_WIDTH_PX} {CHART_HEIGHT_PX}\" role=\"img\" \
         font-family=\"system-ui, sans-serif\" font-size=\"13\">\n<title>{0}</title>\n\
         <rect width=\"100%\" height=\"100%\" fill=\"#ffffff\"/>\n\
         <text x=\"{MARGIN_LEFT_PX}\" y=\"22\" font-size=\"16\" font-weight=\"600\" fill=\"#1b1f24\">{0}</text>\n",
        escape_xml(title)
    )
}

/// Writes a chart to `path`, and adds a note about it to the report.
pub(super) fn save_chart(path: &Path, svg: &str, report: &mut BenchReport) -> Result<(), CliError> {
    std::fs::write(path, svg).map_err(|error| CliError::from_file_error("cannot write", path, error))?;
    report.notes.push(format!("saved the chart to {}", path.display()));
    Ok(())
}

/// Rounds `value` up to 1, 2 or 5 times a power of ten.
pub(super) fn round_up_axis_limit(value: f64) -> f64 {
    let power = 10_f64.powf(value.max(1.0).log10().floor());
    [1.0, 2.0, 5.0, 10.0].map(|step| step * power).into_iter().find(|step| *step >= value).unwrap_or(value)
}

pub(super) fn escape_xml(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_samples_are_inside_the_plot_area() {
        let sample = |elapsed_s, mib: u64| MemoryAndDiskSample {
            elapsed_s,
            resident_memory_bytes: mib << 20,
            disk_bytes: mib << 19,
        };
        let samples = [sample(0.0, 100), sample(30.0, 1_900), sample(60.0, 300)];
        let svg = render_svg("a < b & c", &samples, &[BenchmarkPhase { name: "made", start_s: 0.0 }]);
        assert!(svg.contains("<title>a &lt; b &amp; c</title>") && svg.contains(">2000</text>"));
        let points = svg.split("points=\"").skip(1).map(|rest| rest.split('"').next().unwrap());
        for point in points.flat_map(|points| points.split(' ')) {
            let (x, y) = point.split_once(',').unwrap();
            let x: f64 = x.parse().unwrap();
            let y: f64 = y.parse().unwrap();
            assert!(
                (MARGIN_LEFT_PX..=CHART_WIDTH_PX - MARGIN_RIGHT_PX).contains(&x)
                    && (MARGIN_TOP_PX..=CHART_HEIGHT_PX - MARGIN_BOTTOM_PX).contains(&y),
                "{point}"
            );
        }
    }

    #[test]
    fn labels_of_short_phases_do_not_overlap() {
        let samples = [MemoryAndDiskSample { elapsed_s: 1_000.0, resident_memory_bytes: 1, disk_bytes: 1 }];
        let phases =
            ["made", "read", "changed", "restart"].map(|name| BenchmarkPhase { name, start_s: 500.0 });
        let svg = render_svg("", &samples, &phases);
        let y_positions: std::collections::BTreeSet<&str> = phases
            .iter()
            .map(|phase| svg.lines().find(|line| line.ends_with(&format!(">{}</text>", phase.name))).unwrap())
            .map(|line| line.split(" y=").nth(1).unwrap().split(' ').next().unwrap())
            .collect();
        assert_eq!(y_positions.len(), phases.len(), "{svg}");
    }

    #[test]
    fn axis_limits_are_round_numbers() {
        assert_eq!(
            [0.0, 7.0, 120.0, 1_900.0, 2_001.0].map(round_up_axis_limit),
            [1.0, 10.0, 200.0, 2_000.0, 5_000.0]
        );
    }
}
