//! Renders the requests as a filterable HTML table.

use std::collections::BTreeSet;

use super::escape::{HtmlEscaped, truncate_with_ellipsis};
use super::requests::{RequestResultKind, SentRequest, select_requests_for_display};
use super::time::format_time_us;
use super::violation_subjects::EntitiesInViolation;
use crate::internal::plan::{Plan, SessionId};
use crate::internal::prose::{self, ClusterNames};

/// The maximum number of requests that the table lists.
const REQUEST_ROWS_MAX: usize = 1_200;
const RESPONSE_TEXT_CHARS_MAX: usize = 300;

/// Renders the HTML table of requests and its filters. If the run's invariant violation mentions a session,
/// the table is initially filtered to that session.
pub(super) fn render_request_table(
    plan: &Plan,
    names: &ClusterNames,
    requests: &[SentRequest<'_>],
    subjects: &EntitiesInViolation,
) -> String {
    let rows = select_requests_for_display(requests, subjects, REQUEST_ROWS_MAX);
    let mut html = String::from("<section>\n<h2>Requests</h2>\n");
    if rows.len() < requests.len() {
        html.push_str(&format!("<p>Showing {} of {} requests.</p>\n", rows.len(), requests.len()));
    }
    html.push_str(&render_filters(&rows, subjects));
    html.push_str(
        "<div class=\"table\" tabindex=\"0\" role=\"group\" aria-label=\"requests, scrollable\"><table id=\"calls\">\n\
         <thead><tr><th scope=\"col\">request</th><th scope=\"col\">sent</th><th scope=\"col\">latency</th>\
         <th scope=\"col\">client</th><th scope=\"col\">session</th><th scope=\"col\">action</th>\
         <th scope=\"col\">consistency</th><th scope=\"col\">durability</th><th scope=\"col\">causal token</th>\
         <th scope=\"col\">result</th><th scope=\"col\">response</th></tr></thead>\n<tbody>\n",
    );
    for request in rows {
        html.push_str(&render_row(plan, names, request, subjects));
    }
    html.push_str("</tbody>\n</table></div>\n</section>\n");
    html
}

fn render_filters(rows: &[&SentRequest<'_>], subjects: &EntitiesInViolation) -> String {
    let sessions: BTreeSet<SessionId> = rows.iter().filter_map(|request| request.session()).collect();
    let first_involved = subjects.sessions.iter().find(|session| sessions.contains(session));
    let mut html = String::from(
        "<p class=\"filters\"><label>Session <select id=\"by-session\"><option value=\"\">all</option>",
    );
    for session in &sessions {
        let selected_attribute = if Some(session) == first_involved { " selected=\"selected\"" } else { "" };
        let mark = if subjects.sessions.contains(session) { " (involved in the violation)" } else { "" };
        html.push_str(&format!("<option value=\"{0}\"{selected_attribute}>{0}{mark}</option>", session.0));
    }
    html.push_str("</select></label> <label>Result <select id=\"by-ending\"><option value=\"\">all</option>");
    for kind in RequestResultKind::ALL {
        html.push_str(&format!("<option value=\"{}\">{}</option>", kind.css_name(), kind.label()));
    }
    html.push_str(
        "</select></label> <label>Search <input id=\"by-text\" type=\"search\" size=\"24\"/></label> \
         <output id=\"count\"></output></p>\n",
    );
    html
}

fn render_row(
    plan: &Plan,
    names: &ClusterNames,
    request: &SentRequest<'_>,
    subjects: &EntitiesInViolation,
) -> String {
    let ending = request.result_kind().css_name();
    let sent = format_time_us(request.sent_at_us);
    let latency =
        request.response.map_or_else(|| "–".into(), |(at_us, _)| format_time_us(at_us - request.sent_at_us));
    let response_text = truncate_with_ellipsis(&request.describe_response(names), RESPONSE_TEXT_CHARS_MAX);
    let is_involved = subjects.operation_indexes.contains(&request.operation_index);
    let class = if is_involved { " class=\"named\"" } else { "" };
    let session = request.session().map_or_else(String::new, |session| session.0.to_string());
    let planned = request.planned_operation.map_or_else(
        || "<td colspan=\"6\">liveness check</td>".into(),
        |planned| {
            format!(
                "<td>{} <i>{}</i></td><td>{session}</td><td>{}</td><td>{}</td><td>{}</td><td>{}</td>",
                planned.client_index,
                HtmlEscaped(&names.region_name(plan.shape.region_of_client(planned.client_index))),
                prose::describe_action(planned.action),
                prose::consistency_name(planned.consistency),
                prose::durability_name(planned).unwrap_or("–"),
                prose::label_for_causal_token(planned.causal_token),
            )
        },
    );
    format!(
        "<tr{class} data-s=\"{session}\" data-e=\"{ending}\"><td>{}</td><td>{sent}</td><td>{latency}</td>{planned}\
         <td class=\"e-{ending}\">{}</td><td>{}</td></tr>\n",
        request.label(),
        request.result_kind().label(),
        HtmlEscaped(&response_text)
    )
}
