//! Draws latency against load as an SVG chart with a logarithmic latency axis. This module is pure.

use super::super::chart::{
    CHART_HEIGHT_PX, CHART_WIDTH_PX, SERIES_COLORS, escape_xml, round_up_axis_limit, start_svg,
};
use crate::tally::PERCENTILES;

const PLOT_LEFT_PX: f64 = 64.0;
const PLOT_RIGHT_PX: f64 = CHART_WIDTH_PX - 36.0;
const PLOT_TOP_PX: f64 = 76.0;
const PLOT_BOTTOM_PX: f64 = CHART_HEIGHT_PX - 52.0;
const LEGEND_Y_PX: f64 = 42.0;
const LEGEND_SYSTEM_WIDTH_PX: f64 = 150.0;
const LEGEND_PERCENTILE_WIDTH_PX: f64 = 96.0;
const X_AXIS_INTERVALS_MAX: f64 = 8.0;
/// The dash pattern of each of [`PERCENTILES`].
const DASH_PATTERNS: [&str; 3] = ["none", "8 4", "2 4"];
/// The resolution of the measurements. A logarithmic axis cannot show 0.
const LATENCY_MS_MIN: f64 = 0.001;

/// The latencies of one system at one request rate.
#[derive(Clone, Copy, Debug)]
pub(super) struct LatencyPoint {
    pub(super) requests_per_s: f64,
    /// The latency at each of [`PERCENTILES`].
    pub(super) percentiles_ms: [f64; 3],
}

struct Axes {
    x_step_per_s: f64,
    x_step_count: u32,
    /// The latency axis runs from 10 to the power of this, in milliseconds.
    y_exponent_min: i32,
    y_exponent_max: i32,
}

impl Axes {
    fn covering<'a>(points: impl Iterator<Item = &'a LatencyPoint> + Clone) -> Self {
        let highest_rate = points.clone().map(|point| point.requests_per_s).fold(1.0, f64::max);
        let exponents =
            points.flat_map(|point| point.percentiles_ms).map(|ms| ms.max(LATENCY_MS_MIN).log10());
        let x_step_per_s = round_up_axis_limit(highest_rate / X_AXIS_INTERVALS_MAX);
        let y_exponent_min =
            exponents.clone().map(|exponent| exponent.floor() as i32).min().unwrap_or_default();
        Self {
            x_step_per_s,
            x_step_count: (highest_rate / x_step_per_s).ceil() as u32,
            y_exponent_min,
            y_exponent_max: exponents
                .map(|exponent| exponent.ceil() as i32)
                .fold(y_exponent_min + 1, i32::max),
        }
    }

    fn x(&self, requests_per_s: f64) -> f64 {
        let share = requests_per_s / (self.x_step_per_s * f64::from(self.x_step_count));
        PLOT_LEFT_PX + (PLOT_RIGHT_PX - PLOT_LEFT_PX) * share
    }

    fn y(&self, latency_ms: f64) -> f64 {
        let decades = latency_ms.max(LATENCY_MS_MIN).log10() - f64::from(self.y_exponent_min);
        let share = decades / f64::from(self.y_exponent_max - self.y_exponent_min);
        PLOT_BOTTOM_PX - (PLOT_BOTTOM_PX - PLOT_TOP_PX) * share
    }

    fn draw(&self, elements: &mut Vec<String>) {
        for exponent in self.y_exponent_min..=self.y_exponent_max {
            let latency_ms = 10_f64.powi(exponent);
            let y = self.y(latency_ms);
            let decimals = exponent.min(0).unsigned_abs() as usize;
            elements
                .push(format!(r##"<path d="M{PLOT_LEFT_PX} {y:.1}H{PLOT_RIGHT_PX}" stroke="#d0d7de"/>"##));
            elements.push(label(PLOT_LEFT_PX - 8.0, y + 4.0, "end", &format!("{latency_ms:.decimals$}")));
        }
        for step in 0..=self.x_step_count {
            let requests_per_s = self.x_step_per_s * f64::from(step);
            let x = self.x(requests_per_s);
            elements
                .push(format!(r##"<path d="M{x:.1} {PLOT_TOP_PX}V{PLOT_BOTTOM_PX}" stroke="#eaeef2"/>"##));
            elements.push(label(x, PLOT_BOTTOM_PX + 18.0, "middle", &format!("{requests_per_s:.0}")));
        }
        elements.push(label(PLOT_LEFT_PX - 8.0, PLOT_TOP_PX - 14.0, "end", "ms"));
        let center = f64::midpoint(PLOT_LEFT_PX, PLOT_RIGHT_PX);
        elements.push(label(
            center,
            CHART_HEIGHT_PX - 12.0,
            "middle",
            "offered load, in requests per second",
        ));
    }
}

/// Renders the chart for two named systems. Color identifies the system, and the dash pattern the percentile.
pub(super) fn render_svg(title: &str, systems: [(&str, &[LatencyPoint]); 2]) -> String {
    let axes = Axes::covering(systems.iter().flat_map(|(_, points)| *points));
    let mut elements = Vec::new();
    axes.draw(&mut elements);
    let mut legend_x = PLOT_LEFT_PX;
    for ((name, points), color) in systems.into_iter().zip(SERIES_COLORS) {
        elements.push(legend_entry(legend_x, name, color, "none"));
        legend_x += LEGEND_SYSTEM_WIDTH_PX;
        for (index, dashes) in DASH_PATTERNS.into_iter().enumerate() {
            let mut line = Vec::new();
            for point in points {
                let x = axes.x(point.requests_per_s);
                let y = axes.y(point.percentiles_ms[index]);
                line.push(format!("{x:.1},{y:.1}"));
                elements.push(format!(r#"<circle cx="{x:.1}" cy="{y:.1}" r="3" fill="{color}"/>"#));
            }
            elements.push(format!(r#"<polyline {} points="{}"/>"#, stroke(color, dashes), line.join(" ")));
        }
    }
    legend_x = PLOT_RIGHT_PX - LEGEND_PERCENTILE_WIDTH_PX * PERCENTILES.len() as f64;
    for ((name, _), dashes) in PERCENTILES.into_iter().zip(DASH_PATTERNS) {
        elements.push(legend_entry(legend_x, name, "#57606a", dashes));
        legend_x += LEGEND_PERCENTILE_WIDTH_PX;
    }
    format!("{}{}\n</svg>\n", start_svg(title), elements.join("\n"))
}

fn stroke(color: &str, dashes: &str) -> String {
    format!(r#"fill="none" stroke="{color}" stroke-width="2" stroke-dasharray="{dashes}""#)
}

fn legend_entry(x: f64, name: &str, color: &str, dashes: &str) -> String {
    let text = label(x + 38.0, LEGEND_Y_PX + 4.0, "start", name);
    format!(r#"<path d="M{x:.1} {LEGEND_Y_PX}h32" {}/>{text}"#, stroke(color, dashes))
}

fn label(x: f64, y: f64, anchor: &str, text: &str) -> String {
    format!(
        r##"<text x="{x:.1}" y="{y:.1}" text-anchor="{anchor}" fill="#57606a">{}</text>"##,
        escape_xml(text)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const POINTS: [LatencyPoint; 2] = [
        LatencyPoint { requests_per_s: 4_000.0, percentiles_ms: [0.08, 0.9, 3.0] },
        LatencyPoint { requests_per_s: 33_000.0, percentiles_ms: [0.4, 20.0, 140.0] },
    ];

    #[test]
    fn axes_cover_all_points_in_whole_decades() {
        let axes = Axes::covering(POINTS.iter());
        assert_eq!([axes.x(0.0), axes.x(35_000.0)], [PLOT_LEFT_PX, PLOT_RIGHT_PX]);
        assert_eq!([axes.y(0.01), axes.y(1_000.0)].map(f64::round), [PLOT_BOTTOM_PX, PLOT_TOP_PX]);
    }

    #[test]
    fn draws_each_percentile_of_each_system_even_for_one_flat_point() {
        let flat = [LatencyPoint { requests_per_s: 1.0, percentiles_ms: [0.0; 3] }];
        for points in [&POINTS[..], &flat] {
            let svg = render_svg("title", [("Sojourn", points), ("a<b", points)]);
            assert_eq!(svg.matches("<polyline").count(), 6);
            assert!(svg.contains("a&lt;b") && !svg.contains("NaN") && !svg.contains("inf"), "{svg}");
        }
    }
}
