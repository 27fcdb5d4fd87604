//! Assembles the timeline, which shows all of a run's activity in one chart.

use super::canvas::{LABEL_COLUMN_WIDTH_PX, TimelineCanvas};
use super::requests::RequestResultKind;
use super::time::TimeScale;
use super::timeline_input::TimelineInput;
use super::{axis, display_text, divergence_chart, faults, links, nodes, request_lanes};
use crate::internal::record::NodeState;

/// The SVG definitions of the timeline's fill patterns and symbols. They let readers tell items apart without
/// relying on color.
const SVG_SYMBOLS: &str = include_str!("symbols.svg");

/// Renders the timeline section: the chart, its legend and the zoom buttons.
pub(super) fn render_timeline_section(input: &TimelineInput<'_>) -> String {
    let scale = TimeScale::new(input.outcome);
    let mut canvas = TimelineCanvas::new(scale);
    axis::draw_time_axis(&mut canvas, input.outcome);
    faults::draw_fault_rows(&mut canvas, input.cluster_names, input.outcome, input.fault_histories);
    links::draw_region_link_rows(
        &mut canvas,
        input.cluster_names,
        input.outcome,
        input.node_regions,
        input.fault_histories,
    );
    nodes::draw_node_rows(&mut canvas, input);
    request_lanes::draw_request_rows(
        &mut canvas,
        input.plan,
        input.cluster_names,
        input.requests,
        input.mentioned_in_violation_message,
    );
    divergence_chart::draw_divergence_charts(&mut canvas, input.plan, input.outcome);
    canvas.add_vertical_gap(8);
    let height = canvas.height();
    let (labels, marks) = canvas.into_svg();
    let shading = axis::render_phase_shading(input.outcome, scale, height);
    let break_line = axis::render_violation_line(input.outcome, scale, height);
    let legend = render_legend();
    let end_us = scale.end_us();
    format!(
        "<section>\n<div class=\"bar\"><h2>Timeline</h2>\
         <div class=\"zoom\"><output id=\"cursor\"></output>\
         <button type=\"button\" data-zoom=\"0.5\" aria-label=\"zoom out\">−</button>\
         <button type=\"button\" data-zoom=\"0\">Reset zoom</button>\
         <button type=\"button\" data-zoom=\"2\" aria-label=\"zoom in\">+</button></div></div>\n\
         <div class=\"chart\">\n\
         <svg class=\"labels\" width=\"{LABEL_COLUMN_WIDTH_PX}\" height=\"{height}\" aria-hidden=\"true\">\n{labels}</svg>\n\
         <div class=\"scroll\" id=\"scroll\" tabindex=\"0\" role=\"group\" aria-label=\"timeline, scrollable\">\
         <svg id=\"timeline\" width=\"100%\" height=\"{height}\" role=\"img\" data-end-us=\"{end_us}\" aria-labelledby=\"chart-title chart-desc\">\n\
         <title id=\"chart-title\">Timeline of the run</title>\n\
         <desc id=\"chart-desc\">Faults, links between regions, node states, requests and replica \
         divergence over simulated time. The faults and requests are also listed below.</desc>\n\
         {SVG_SYMBOLS}{shading}{marks}{break_line}\
         <line id=\"hair\" x1=\"0\" x2=\"0\" y1=\"0\" y2=\"{height}\" visibility=\"hidden\"/>\n\
         </svg></div>\n</div>\n{legend}</section>\n"
    )
}

fn render_legend() -> String {
    let mut html = String::from("<div class=\"legend\">\n");
    let states = [
        NodeState::Up,
        NodeState::Unready,
        NodeState::Down,
        NodeState::Paused,
        NodeState::Exited,
        NodeState::Removed,
    ];
    let states = states.map(|state| {
        (format!("s-{}", display_text::node_state_css_name(state)), display_text::node_state_label(state))
    });
    start_legend_group(&mut html, "Nodes", &states);
    push_legend_symbols(
        &mut html,
        &[
            ("lost", "lost data on disk"),
            ("poison-refused", "rejected an invalid entry"),
            ("bad", "was not fenced, or accepted an invalid entry"),
        ],
    );
    push_legend_bars(
        &mut html,
        &[
            ("clock-large", "clock offset over half the limit"),
            ("clock-forbidden", "clock offset over the limit"),
        ],
    );
    html.push_str("</p>\n");
    start_legend_group(
        &mut html,
        "Faults",
        &[("fault".into(), "had an effect"), ("fault-unseen".into(), "had no effect")],
    );
    push_legend_symbols(&mut html, &[("seen", "first effect")]);
    html.push_str("</p>\n");
    let links = [
        ("cut", "partitioned"),
        ("partly-cut", "partially partitioned"),
        ("one-way", "one-way loss"),
        ("clogged", "stalled"),
        ("delayed", "added latency"),
        ("reset", "connection reset"),
    ];
    start_legend_group(&mut html, "Links", &links.map(|(class, name)| (class.to_owned(), name)));
    html.push_str("</p>\n<p><b>Requests</b>");
    for kind in RequestResultKind::ALL {
        push_legend_symbols(&mut html, &[(&format!("c-{}", kind.css_name()), kind.label())]);
    }
    html.push_str("</p>\n");
    let digests = [("d1", "1 (in sync)"), ("d2", "2"), ("d3", "3"), ("d4", "4 or more")];
    start_legend_group(
        &mut html,
        "Versions of a partition",
        &digests.map(|(class, name)| (class.to_owned(), name)),
    );
    html.push_str("</p>\n</div>\n");
    html
}

/// Appends an opening `<p>` tag, a group name and the group's color swatches to the timeline's legend. The
/// caller must append the closing tag.
fn start_legend_group(html: &mut String, name: &str, items: &[(String, &str)]) {
    html.push_str(&format!("<p><b>{name}</b>"));
    for (class, text) in items {
        push_legend_bars(html, &[(class, text)]);
    }
}

fn push_legend_bars(html: &mut String, items: &[(&str, &str)]) {
    for (class, text) in items {
        html.push_str(&format!(
            "<span><svg width=\"22\" height=\"12\" aria-hidden=\"true\"><rect class=\"{class}\" x=\"1\" y=\"1\" width=\"20\" height=\"10\"/></svg>{text}</span>"
        ));
    }
}

fn push_legend_symbols(html: &mut String, items: &[(&str, &str)]) {
    for (symbol, text) in items {
        html.push_str(&format!(
            "<span><svg width=\"16\" height=\"16\" aria-hidden=\"true\"><use href=\"#{symbol}\" class=\"{symbol}\" x=\"8\" y=\"8\"/></svg>{text}</span>"
        ));
    }
}
