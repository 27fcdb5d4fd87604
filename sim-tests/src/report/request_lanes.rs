//! Draws the requests on the timeline, with one row per client.

use std::collections::BTreeMap;

use super::canvas::{BarStyle, RowLabel, TimelineCanvas};
use super::requests::{SentRequest, select_requests_for_display};
use super::violation_subjects::EntitiesInViolation;
use crate::internal::plan::Plan;
use crate::internal::prose::ClusterNames;

/// The maximum number of requests that the timeline shows.
const DRAWN_REQUESTS_MAX: usize = 1_500;
const CLIENT_ROW_HEIGHT_PX: u32 = 20;

/// Draws a timeline row of requests for each client. One more row shows the liveness checks that the
/// simulator sends after the faults end.
pub(super) fn draw_request_rows(
    canvas: &mut TimelineCanvas,
    plan: &Plan,
    names: &ClusterNames,
    requests: &[SentRequest<'_>],
    subjects: &EntitiesInViolation,
) {
    let drawn = select_requests_for_display(requests, subjects, DRAWN_REQUESTS_MAX);
    if drawn.len() < requests.len() {
        canvas.add_heading(&format!("Requests ({} of {} shown)", drawn.len(), requests.len()));
    } else {
        canvas.add_heading(&format!("Requests ({})", requests.len()));
    }
    let mut lanes: BTreeMap<u32, Vec<&SentRequest<'_>>> = BTreeMap::new();
    for request in drawn {
        // Liveness checks have no client. Their key sorts last, and cannot be a client number.
        let lane = request.planned_operation.map_or(u32::MAX, |planned| u32::from(planned.client_index));
        lanes.entry(lane).or_default().push(request);
    }
    for (lane, requests) in lanes {
        let (text, aside) = match u16::try_from(lane) {
            Ok(client) => {
                (format!("client {client}"), names.region_name(plan.shape.region_of_client(client)))
            }
            Err(_) => ("liveness checks".into(), String::new()),
        };
        let top = canvas.add_row(
            CLIENT_ROW_HEIGHT_PX,
            &RowLabel { text: &text, secondary_text: &aside, ..RowLabel::default() },
        );
        draw_requests_in_row(canvas, top, &requests, names, subjects);
    }
}

fn draw_requests_in_row(
    canvas: &mut TimelineCanvas,
    top: u32,
    requests: &[&SentRequest<'_>],
    names: &ClusterNames,
    subjects: &EntitiesInViolation,
) {
    let middle = top + CLIENT_ROW_HEIGHT_PX / 2;
    canvas.push_svg(format_args!(
        "<line class=\"hair\" x1=\"0\" x2=\"100%\" y1=\"{middle}\" y2=\"{middle}\"/>"
    ));
    for request in requests {
        let name = request.result_kind().css_name();
        let title = request.tooltip(names);
        let end_us = request.response.map_or(request.sent_at_us, |(at_us, _)| at_us);
        // Draw the latency as a bar only if the bar is wide enough to see.
        if canvas.time_scale.position_ppm(end_us) - canvas.time_scale.position_ppm(request.sent_at_us) > 3_000
        {
            let class = format!("wait wait-{name}");
            canvas.draw_bar(
                (request.sent_at_us, end_us),
                (middle - 1, 3),
                &BarStyle { css_class: &class, text: "", tooltip: &title },
            );
        }
        if request.session().is_some_and(|session| subjects.sessions.contains(&session)) {
            canvas.push_svg(format_args!(
                "<circle class=\"named\" cx=\"{}\" cy=\"{middle}\" r=\"8.5\"/>",
                canvas.time_scale.svg_x_percent(request.sent_at_us)
            ));
        }
        canvas.draw_symbol(request.sent_at_us, middle, &format!("c-{name}"), &title);
    }
}
