//! Draws memory and disk usage over time as an SVG chart that is readable on light and dark pages. This
//! module is pure: it uses no clock, randomness or I/O.

use std::fmt::Write;

const WIDTH: f64 = 860.0;
const HEIGHT: f64 = 424.0;
/// The space to the left of the plot area, for the axis labels, in pixels.
const LEFT: f64 = 64.0;
const RIGHT: f64 = 16.0;
const TOP: f64 = 64.0;
const BOTTOM: f64 = 84.0;
/// The number of rows available for phase labels. A label that would overlap another moves down a row.
const ROWS: usize = 4;
const ROW_HEIGHT: f64 = 15.0;
const LETTER_WIDTH: f64 = 8.0;
const MIB: f64 = (1 << 20) as f64;
const LINES: f64 = 5.0;

/// The memory and disk usage at one point in time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    /// The time since the benchmark started, in seconds.
    pub(super) at_s: f64,
    /// The resident memory of the node process, in bytes.
    pub(super) process_bytes: u64,
    /// The size of the node's data directory, in bytes.
    pub(super) disk_bytes: u64,
}

/// A stage of the benchmark, which the chart marks with a labeled vertical line.
#[derive(Clone, Copy, Debug)]
pub(super) struct Phase {
    /// The phase's one-word label in the chart.
    pub(super) name: &'static str,
    /// The time at which the phase began, in seconds since the benchmark started.
    pub(super) begun_s: f64,
}

/// A line in the chart: its legend label, its color, and a function that returns its value for a sample.
type Series = (&'static str, &'static str, fn(&Sample) -> u64);

/// The ranges of the two axes, used to convert values to pixel coordinates.
struct Scale {
    seconds: f64,
    mib: f64,
}

impl Scale {
    fn x(&self, at_s: f64) -> f64 {
        LEFT + (WIDTH - LEFT - RIGHT) * at_s / self.seconds
    }

    fn y(&self, mib: f64) -> f64 {
        HEIGHT - BOTTOM - (HEIGHT - TOP - BOTTOM) * mib / self.mib
    }
}

/// Renders the samples and phases as an SVG document with the given title.
pub(super) fn draw(title: &str, samples: &[Sample], phases: &[Phase]) -> String {
    let highest = samples.iter().map(|it| it.process_bytes.max(it.disk_bytes)).max().unwrap_or_default();
    let scale = Scale {
        seconds: samples.last().map_or(1.0, |last| last.at_s).max(1.0),
        mib: round_up(highest as f64 / MIB),
    };
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\" \
         font-family=\"system-ui, sans-serif\" font-size=\"13\">\n<title>{0}</title>\n\
         <rect width=\"100%\" height=\"100%\" fill=\"#ffffff\"/>\n\
         <text x=\"{LEFT}\" y=\"22\" font-size=\"16\" font-weight=\"600\" fill=\"#1b1f24\">{0}</text>\n",
        escaped(title)
    );
    let mut put = |line: String| {
        // Writing to a string does not fail.
        let _ = writeln!(svg, "{line}");
    };
    for line in 0..=LINES as u32 {
        let mib = scale.mib * f64::from(line) / LINES;
        let y = scale.y(mib);
        put(format!(
            "<path d=\"M{LEFT} {y:.1}H{:.1}\" stroke=\"#d0d7de\"/><text x=\"{:.1}\" y=\"{:.1}\" \
             text-anchor=\"end\" fill=\"#57606a\">{mib:.0}</text>",
            WIDTH - RIGHT,
            LEFT - 8.0,
            y + 4.0
        ));
    }
    put(format!(
        "<text x=\"{:.1}\" y=\"{}\" text-anchor=\"end\" fill=\"#57606a\">MiB</text>",
        LEFT - 8.0,
        TOP - 12.0
    ));
    // For each row, the x coordinate at which its last label ends.
    let mut rows = [f64::MIN; ROWS];
    for phase in phases {
        let x = scale.x(phase.begun_s);
        let row = rows.iter().position(|end| *end < x).unwrap_or_default();
        rows[row] = x + LETTER_WIDTH * phase.name.len() as f64;
        let y = HEIGHT - BOTTOM + ROW_HEIGHT * (row + 1) as f64;
        put(format!(
            "<path d=\"M{x:.1} {TOP}V{:.1}\" stroke=\"#8c959f\" stroke-dasharray=\"3 3\"/><text x=\"{:.1}\" \
             y=\"{:.1}\" fill=\"#57606a\">{}</text>",
            y,
            x + 4.0,
            y,
            escaped(phase.name)
        ));
    }
    let series: [Series; 2] = [
        ("process memory", "#0969da", |sample| sample.process_bytes),
        ("data directory", "#bc4c00", |sample| sample.disk_bytes),
    ];
    for ((name, color, of), x) in series.into_iter().zip([LEFT, LEFT + 190.0]) {
        let points =
            samples.iter().map(|it| format!("{:.1},{:.1}", scale.x(it.at_s), scale.y(of(it) as f64 / MIB)));
        let points: Vec<String> = points.collect();
        put(format!(
            "<polyline fill=\"none\" stroke=\"{color}\" stroke-width=\"2\" points=\"{}\"/>",
            points.join(" ")
        ));
        put(format!(
            "<path d=\"M{x:.1} 38h18\" stroke=\"{color}\" stroke-width=\"3\"/><text x=\"{:.1}\" y=\"42\" \
             fill=\"#1b1f24\">{name}</text>",
            x + 24.0
        ));
    }
    put(format!(
        "<text x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"end\" fill=\"#57606a\">{:.0} s</text>",
        WIDTH - RIGHT,
        HEIGHT - 6.0,
        scale.seconds
    ));
    svg + "</svg>\n"
}

/// Rounds `value` up to 1, 2 or 5 times a power of ten.
fn round_up(value: f64) -> f64 {
    let power = 10_f64.powf(value.max(1.0).log10().floor());
    [1.0, 2.0, 5.0, 10.0].map(|step| step * power).into_iter().find(|step| *step >= value).unwrap_or(value)
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_that_was_seen_is_within_the_picture() {
        let sample = |at_s, mib: u64| Sample { at_s, process_bytes: mib << 20, disk_bytes: mib << 19 };
        let samples = [sample(0.0, 100), sample(30.0, 1_900), sample(60.0, 300)];
        let svg = draw("a < b & c", &samples, &[Phase { name: "made", begun_s: 0.0 }]);
        assert!(svg.contains("<title>a &lt; b &amp; c</title>") && svg.contains(">2000</text>"));
        let points = svg.split("points=\"").skip(1).map(|rest| rest.split('"').next().unwrap());
        for point in points.flat_map(|points| points.split(' ')) {
            let (x, y) = point.split_once(',').unwrap();
            let (x, y): (f64, f64) = (x.parse().unwrap(), y.parse().unwrap());
            assert!((LEFT..=WIDTH - RIGHT).contains(&x) && (TOP..=HEIGHT - BOTTOM).contains(&y), "{point}");
        }
    }

    #[test]
    fn names_of_short_phases_do_not_lie_over_each_other() {
        let samples = [Sample { at_s: 1_000.0, process_bytes: 1, disk_bytes: 1 }];
        let phases = ["made", "read", "changed", "restart"].map(|name| Phase { name, begun_s: 500.0 });
        let svg = draw("", &samples, &phases);
        let places: std::collections::BTreeSet<&str> = phases
            .iter()
            .map(|phase| svg.lines().find(|line| line.ends_with(&format!(">{}</text>", phase.name))).unwrap())
            .map(|line| line.split(" y=").nth(1).unwrap().split(' ').next().unwrap())
            .collect();
        assert_eq!(places.len(), phases.len(), "{svg}");
    }

    #[test]
    fn scales_end_at_numbers_that_are_easy_to_read() {
        assert_eq!([0.0, 7.0, 120.0, 1_900.0, 2_001.0].map(round_up), [1.0, 10.0, 200.0, 2_000.0, 5_000.0]);
    }
}
