//! Draws each node's state over time, with one timeline row per node, grouped by region.

use super::canvas::{BarStyle, RowLabel, TimelineCanvas};
use super::time::format_time_us;
use super::timeline_input::TimelineInput;
use super::{display_text, node_annotations};
use crate::internal::plan::NodeId;
use crate::internal::record::{NodeState, RunEvent, RunOutcome};

/// The limit on the number of bars in a node's timeline row, where each bar is a period in one state, such as
/// up or down. Above this limit, short periods are merged.
const STATE_SPANS_PER_NODE_MAX: usize = 300;
const NODE_ROW_HEIGHT_PX: u32 = 22;

/// A period during which a node stayed in one state, such as up, down or paused.
struct NodeStateSpan {
    start_and_end_us: (u64, u64),
    state: NodeState,
}

/// Draws a heading for each region, followed by a timeline row for each of its nodes.
pub(super) fn draw_node_rows(canvas: &mut TimelineCanvas, input: &TimelineInput<'_>) {
    let regions = input.node_regions.iter().map(|(_, region)| region + 1).max().unwrap_or(0);
    for region in 0..regions.max(input.plan.shape.regions.len()) {
        canvas.add_heading(&format!("Region {}", input.cluster_names.region_name(region)));
        for (node, _) in input.node_regions.iter().filter(|(_, node_region)| *node_region == region) {
            draw_node_row(canvas, input, node);
        }
    }
}

fn draw_node_row(canvas: &mut TimelineCanvas, input: &TimelineInput<'_>, node: NodeId) {
    let name = input.cluster_names.node_name(node);
    let is_highlighted = input.mentioned_in_violation_message.nodes.contains(&node);
    let text = if is_highlighted { format!("▸ {name}") } else { name.clone() };
    let title = if is_highlighted { format!("{name} (involved in the violation)") } else { name.clone() };
    let aside = node_annotations::initial_clock_offset_label(input.plan, node);
    let top = canvas.add_row(
        NODE_ROW_HEIGHT_PX,
        &RowLabel { text: &text, secondary_text: &aside, tooltip: &title, is_highlighted },
    );
    for NodeStateSpan { start_and_end_us, state } in collect_node_state_spans(input.outcome, node) {
        let words = display_text::node_state_label(state);
        let from = format_time_us(start_and_end_us.0);
        let to = format_time_us(start_and_end_us.1);
        let duration_text = format_time_us(start_and_end_us.1.saturating_sub(start_and_end_us.0));
        let title = format!("{name} was {words} from {from} to {to} ({duration_text})");
        let class = format!("s-{}", display_text::node_state_css_name(state));
        let words = if state == NodeState::Up { "" } else { words };
        canvas.draw_bar(
            start_and_end_us,
            (top + 3, 14),
            &BarStyle { css_class: &class, text: words, tooltip: &title },
        );
    }
    node_annotations::draw_clock_offsets(canvas, input, node, top + 18);
    node_annotations::draw_event_markers(canvas, input, node, top + 10);
}

fn collect_node_state_spans(outcome: &RunOutcome, node: NodeId) -> Vec<NodeStateSpan> {
    let mut spans: Vec<NodeStateSpan> = Vec::new();
    for (at_us, event) in &outcome.timeline {
        let RunEvent::NodeStateChanged { node: event_node, state } = event else { continue };
        if *event_node != node || spans.last().is_some_and(|last| last.state == *state) {
            continue;
        }
        if let Some(last) = spans.last_mut() {
            last.start_and_end_us.1 = *at_us;
        }
        spans.push(NodeStateSpan {
            start_and_end_us: (*at_us, outcome.simulated_duration_us.max(*at_us)),
            state: *state,
        });
    }
    spans.retain(|span| span.start_and_end_us.0 < span.start_and_end_us.1);
    if spans.len() > STATE_SPANS_PER_NODE_MAX {
        merge_short_spans(spans, outcome.simulated_duration_us / STATE_SPANS_PER_NODE_MAX as u64)
    } else {
        spans
    }
}

/// Merges each span that is shorter than `shortest_us` with the spans after it, to reduce the number of
/// timeline bars. A merged span gets the least healthy node state of its parts.
fn merge_short_spans(spans: Vec<NodeStateSpan>, shortest_us: u64) -> Vec<NodeStateSpan> {
    let mut joined: Vec<NodeStateSpan> = Vec::new();
    for next in spans {
        match joined.last_mut() {
            Some(last) if last.start_and_end_us.1 - last.start_and_end_us.0 < shortest_us => {
                last.start_and_end_us.1 = next.start_and_end_us.1;
                last.state = less_healthy_state(last.state, next.state);
            }
            _ => joined.push(next),
        }
    }
    joined
}

fn less_healthy_state(first: NodeState, second: NodeState) -> NodeState {
    let severity = |state: &NodeState| match state {
        NodeState::Up => 0,
        NodeState::Unready => 1,
        NodeState::Paused => 2,
        NodeState::Down => 3,
        NodeState::Exited => 4,
        NodeState::Removed => 5,
    };
    if severity(&second) > severity(&first) { second } else { first }
}
