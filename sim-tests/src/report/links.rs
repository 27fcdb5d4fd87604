//! Draws the state of the links between regions, derived from the injected faults.

use std::collections::{BTreeMap, BTreeSet};

use super::canvas::{BarStyle, RowLabel, TimelineCanvas, pack_spans_into_rows};
use super::faults::FaultHistory;
use super::node_regions::NodeToRegionMap;
use super::time::format_time_us;
use crate::internal::plan::{Fault, NodeId};
use crate::internal::prose::ClusterNames;
use crate::internal::record::RunOutcome;

/// The indexes of two regions, the lower one first. The same index twice stands for the network links within
/// that region.
type RegionPair = (usize, usize);

/// A period during which a fault affected the network links between two regions, or within one region.
struct LinkFaultSpan {
    start_and_end_us: (u64, u64),
    css_class: &'static str,
    timeline_label: String,
    tooltip: String,
}

/// Draws a timeline row of network faults for each pair of regions, and for each region whose internal links
/// had a fault.
pub(super) fn draw_region_link_rows(
    canvas: &mut TimelineCanvas,
    names: &ClusterNames,
    outcome: &RunOutcome,
    node_regions: &NodeToRegionMap,
    faults: &[FaultHistory<'_>],
) {
    let regions = names.region_names().len();
    let region_pairs = (0..regions).flat_map(|first| (first + 1..regions).map(move |second| (first, second)));
    let mut lanes: BTreeMap<RegionPair, Vec<LinkFaultSpan>> =
        region_pairs.map(|pair| (pair, Vec::new())).collect();
    for history in faults {
        let (Some(start_and_end_us), Some(fault)) =
            (history.active_span_us(outcome.simulated_duration_us), history.planned_fault)
        else {
            continue;
        };
        for (pair, (css_class, timeline_label)) in region_pairs_affected_by_fault(fault, node_regions, names)
        {
            let tooltip = format!(
                "{}: {timeline_label}, from {} to {}",
                history.label(),
                format_time_us(start_and_end_us.0),
                format_time_us(start_and_end_us.1)
            );
            lanes.entry(pair).or_default().push(LinkFaultSpan {
                start_and_end_us,
                css_class,
                timeline_label,
                tooltip,
            });
        }
    }
    if lanes.is_empty() {
        return;
    }
    canvas.add_heading("Region links");
    for (pair, mut spans) in lanes {
        spans.sort_by_key(|start_and_end_us| start_and_end_us.start_and_end_us);
        draw_region_pair_row(canvas, &region_pair_label(names, pair), &spans);
    }
}

fn region_pair_label(names: &ClusterNames, (first, second): RegionPair) -> String {
    match first == second {
        true => format!("within {}", names.region_name(first)),
        false => format!("{} – {}", names.region_name(first), names.region_name(second)),
    }
}

fn draw_region_pair_row(canvas: &mut TimelineCanvas, name: &str, spans: &[LinkFaultSpan]) {
    let times: Vec<(u64, u64)> = spans.iter().map(|span| span.start_and_end_us).collect();
    let (rows, count) = pack_spans_into_rows(&times);
    let height = 15 * u32::try_from(count.max(1)).unwrap_or(1) + 3;
    let top = canvas.add_row(height, &RowLabel { text: name, ..RowLabel::default() });
    let middle = top + height / 2;
    let bottom = top + height;
    if spans.is_empty() {
        canvas.push_svg(format_args!(
            "<line class=\"whole\" x1=\"0\" x2=\"100%\" y1=\"{middle}\" y2=\"{middle}\"/>"
        ));
    }
    for (span, row) in spans.iter().zip(rows) {
        let y = top + 2 + 15 * u32::try_from(row).unwrap_or(0);
        let style =
            BarStyle { css_class: span.css_class, text: &span.timeline_label, tooltip: &span.tooltip };
        canvas.draw_bar(span.start_and_end_us, (y, 13), &style);
    }
    canvas.push_svg(format_args!(
        "<line class=\"hair\" x1=\"0\" x2=\"100%\" y1=\"{bottom}\" y2=\"{bottom}\"/>"
    ));
}

/// Returns the pairs of regions whose network links `fault` affects. Each pair comes with the CSS class and
/// the text for its timeline bar.
fn region_pairs_affected_by_fault(
    fault: &Fault,
    node_regions: &NodeToRegionMap,
    names: &ClusterNames,
) -> Vec<(RegionPair, (&'static str, String))> {
    let regions = names.region_names().len();
    let name = |node: &NodeId| names.node_name(*node);
    match fault {
        Fault::RegionCut { region, .. } => {
            let isolated = usize::from(*region);
            let others = (0..regions).filter(|other| *other != isolated);
            others.map(|other| (sorted_region_pair(isolated, other), ("cut", "partitioned".into()))).collect()
        }
        Fault::Partition { left, .. } => partitioned_region_pairs(left, None, node_regions),
        Fault::Bridge { node, left } => partitioned_region_pairs(left, Some(*node), node_regions),
        Fault::OneWay { from, to } => {
            vec![(
                region_pair_of_nodes(node_regions, *from, *to),
                ("one-way", format!("{} ⇥ {} dropped", name(from), name(to))),
            )]
        }
        Fault::Clog { from, to } => {
            vec![(
                region_pair_of_nodes(node_regions, *from, *to),
                ("clogged", format!("{} → {} stalled", name(from), name(to))),
            )]
        }
        Fault::Reset { a, b } => {
            vec![(
                region_pair_of_nodes(node_regions, *a, *b),
                ("reset", format!("{} – {} reset", name(a), name(b))),
            )]
        }
        Fault::Delay { extra_ms } => (0..regions)
            .flat_map(|one| (one + 1..regions).map(move |other| (one, other)))
            .map(|pair| (pair, ("delayed", format!("+{extra_ms} ms"))))
            .collect(),
        _ => Vec::new(),
    }
}

/// Returns the pairs of regions that a network partition separates. Each pair comes with the CSS class and
/// the text for its timeline bar. These show whether the two regions are separated fully or only partly.
fn partitioned_region_pairs(
    left: &[NodeId],
    bridge: Option<NodeId>,
    node_regions: &NodeToRegionMap,
) -> Vec<(RegionPair, (&'static str, String))> {
    let left: BTreeSet<NodeId> = left.iter().copied().collect();
    let mut counts: BTreeMap<RegionPair, (u32, u32)> = BTreeMap::new();
    for (one, _) in node_regions.iter() {
        for (other, _) in node_regions.iter().filter(|(other, _)| one < *other) {
            let (down_links, total_links) =
                counts.entry(region_pair_of_nodes(node_regions, one, other)).or_default();
            let bridged = bridge.is_some_and(|node| node == one || node == other);
            *total_links += 1;
            *down_links += u32::from(!bridged && left.contains(&one) != left.contains(&other));
        }
    }
    let affected = counts.into_iter().filter(|(_, (down_links, _))| *down_links > 0);
    affected
        .map(|(pair, (down_links, total_links))| match down_links == total_links {
            true => (pair, ("cut", "partitioned".into())),
            false => (pair, ("partly-cut", format!("{down_links} of {total_links} links down"))),
        })
        .collect()
}

fn region_pair_of_nodes(node_regions: &NodeToRegionMap, first: NodeId, second: NodeId) -> RegionPair {
    sorted_region_pair(node_regions.region_of(first), node_regions.region_of(second))
}

fn sorted_region_pair(first: usize, second: usize) -> RegionPair {
    (first.min(second), first.max(second))
}
