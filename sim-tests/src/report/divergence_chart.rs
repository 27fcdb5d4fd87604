//! Draws replica divergence over time: how many partitions have diverged, and which ones.

use super::canvas::{BarStyle, RowLabel, TimelineCanvas};
use super::divergence::{DivergenceHeatMapColumn, build_divergence_heat_map};
use crate::internal::plan::Plan;
use crate::internal::record::RunOutcome;

const BAR_CHART_HEIGHT_PX: u32 = 34;

/// Draws a bar chart of the number of partitions whose replicas differ. Below it, draws a heat map with one
/// row per partition.
pub(super) fn draw_divergence_charts(canvas: &mut TimelineCanvas, plan: &Plan, outcome: &RunOutcome) {
    let partitions = plan.shape.partition_count as usize;
    let columns = build_divergence_heat_map(outcome, partitions, canvas.time_scale);
    canvas.add_heading("Replica divergence");
    if columns.is_empty() {
        canvas.add_row(18, &RowLabel { text: "not sampled", ..RowLabel::default() });
        return;
    }
    draw_diverged_partitions_bar_chart(canvas, &columns, partitions);
    canvas.add_vertical_gap(4);
    draw_heat_map(canvas, &columns, partitions);
}

fn draw_diverged_partitions_bar_chart(
    canvas: &mut TimelineCanvas,
    columns: &[DivergenceHeatMapColumn],
    partitions: usize,
) {
    let diverged_max =
        columns.iter().map(DivergenceHeatMapColumn::diverged_partition_count).max().unwrap_or(0);
    let aside = format!("peak {diverged_max} of {partitions}");
    let label = RowLabel { text: "diverged partitions", secondary_text: &aside, ..RowLabel::default() };
    let top = canvas.add_row(BAR_CHART_HEIGHT_PX, &label);
    let bottom = top + BAR_CHART_HEIGHT_PX;
    canvas.push_svg(format_args!(
        "<line class=\"whole\" x1=\"0\" x2=\"100%\" y1=\"{bottom}\" y2=\"{bottom}\"/>"
    ));
    for column in columns {
        let bar_height =
            column.diverged_partition_count() * (BAR_CHART_HEIGHT_PX as usize - 2) / partitions.max(1);
        let bar_height = u32::try_from(bar_height).unwrap_or(BAR_CHART_HEIGHT_PX);
        let (css_class, height) = if column.diverged_partition_count() == 0 {
            ("equal", 3)
        } else {
            ("differing", bar_height.max(5))
        };
        let title = column.tooltip();
        let caption = if column.diverged_partition_count() == 0 { "in sync" } else { "" };
        let span = (column.from_us, column.to_us);
        canvas.draw_bar(span, (bottom - height, height), &BarStyle { css_class, text: "", tooltip: &title });
        if canvas.time_scale.label_fits_in_span(span.0, span.1, caption) {
            let x = canvas.time_scale.svg_x_percent(span.0);
            let y = bottom - 7;
            canvas.push_svg(format_args!(
                "<text class=\"quiet\" x=\"{x}\" dx=\"5\" y=\"{y}\">{caption}</text>"
            ));
        }
    }
}

/// Draws the heat map of replica divergence as a nested SVG that stretches with the timeline. All cells of
/// one color form a single SVG path.
fn draw_heat_map(canvas: &mut TimelineCanvas, columns: &[DivergenceHeatMapColumn], partitions: usize) {
    let row_px = u32::try_from(160 / partitions.max(1)).unwrap_or(1).clamp(2, 10);
    let height = row_px * u32::try_from(partitions).unwrap_or(1);
    let aside = if partitions > 1 { format!("0 to {}", partitions - 1) } else { "0".into() };
    let label = RowLabel { text: "by partition", secondary_text: &aside, ..RowLabel::default() };
    let top = canvas.add_row(height.max(18), &label);
    canvas.push_svg(format_args!(
        "<svg x=\"0\" y=\"{top}\" width=\"100%\" height=\"{height}\" viewBox=\"0 0 100000 {partitions}\" preserveAspectRatio=\"none\">"
    ));
    for (digest_count, class) in [(1, "d1"), (2, "d2"), (3, "d3"), (4, "d4")] {
        let path = build_heat_map_svg_path(canvas, columns, digest_count);
        if !path.is_empty() {
            canvas.push_svg(format_args!("<path class=\"{class}\" d=\"{path}\"/>"));
        }
    }
    canvas.push_svg("</svg>");
}

/// Returns the SVG path data for all heat map cells of one color. These are the cells in which a partition's
/// replicas had exactly `digest_count` different states, or at least 4 if `digest_count` is 4.
fn build_heat_map_svg_path(
    canvas: &TimelineCanvas,
    columns: &[DivergenceHeatMapColumn],
    digest_count: u8,
) -> String {
    let mut path = String::new();
    let partitions = columns.first().map_or(0, |column| column.distinct_digest_count_by_partition.len());
    for partition in 0..partitions {
        let has_digest_count = |column: &DivergenceHeatMapColumn| {
            column.distinct_digest_count_by_partition.get(partition).map(|count| (*count).min(4))
                == Some(digest_count)
        };
        let mut rest = columns;
        while let Some(first) = rest.iter().position(has_digest_count) {
            // Merge adjacent cells into one rectangle to keep the path short.
            let run_length = rest[first..].iter().take_while(|column| has_digest_count(column)).count();
            let from = &rest[first];
            let to = &rest[first + run_length - 1];
            let left = canvas.time_scale.position_ppm(from.from_us) / 10;
            let width = (canvas.time_scale.position_ppm(to.to_us) / 10).saturating_sub(left).max(100);
            path.push_str(&format!("M{left} {partition}h{width}v1h-{width}z"));
            rest = &rest[first + run_length..];
        }
    }
    path
}
