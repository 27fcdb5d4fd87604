//! Renders the `sojourn top` dashboard.

use std::collections::BTreeSet;

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Paragraph, Row, Table, TableState, Wrap};
use sojourn_toolkit::cluster::NodeStatusView;
use sojourn_toolkit::host;
use sojourn_toolkit::output::{escape_for_terminal, format_byte_size};
use tokio::time::Instant;

use super::STATUS_POLL_INTERVAL;
use super::rates::{ClusterSample, LoadStats, RequestRateAndLatency, SampleHistory};
use crate::commands::status::format_session_count;
use crate::doctor::diagnose_cluster;
use crate::time_format::format_duration_ms;

/// The number of status poll intervals without a response after which the dashboard marks its data as stale.
const MISSED_POLLS_BEFORE_STALE: u32 = 5;

const COLUMN_HEADINGS: [&str; 11] =
    ["NODE", "STATE", "SESSIONS", "READS/S", "P99", "WRITES/S", "P99", "CPU", "MEMORY", "DISK", "LAG"];

/// Minimum column widths that fit typical values, so that the columns do not jump between refreshes.
const COLUMN_WIDTHS_MIN: [usize; COLUMN_HEADINGS.len()] = [0, 0, 0, 0, 6, 0, 6, 4, 9, 9, 6];

/// The columns that are dropped, in this order, until the table fits a narrow terminal. Otherwise all columns
/// would be truncated.
const COLUMNS_HIDDEN_WHEN_NARROW: [&str; 3] = ["DISK", "MEMORY", "SESSIONS"];

/// Draws the cluster summary, the node table and any health problems, from the latest status sample.
pub(super) fn draw_dashboard(
    frame: &mut Frame,
    history: &SampleHistory,
    now: Instant,
    table: &mut TableState,
) {
    let Some(sample) = history.latest_sample() else { return };
    let findings = health_problem_lines(sample, frame.area().width);
    let heights = [
        Constraint::Length(3),
        Constraint::Min(4),
        Constraint::Length(u16::try_from(findings.len()).unwrap_or(u16::MAX).min(frame.area().height / 3)),
        Constraint::Length(1),
    ];
    let [summary, nodes, below, keys] = Layout::vertical(heights).areas(frame.area());
    frame.render_widget(
        Paragraph::new(cluster_summary_lines(history, sample, now, findings.is_empty()))
            .wrap(Wrap { trim: true }),
        summary,
    );
    draw_node_table(frame, nodes, history, sample, table);
    frame.render_widget(Paragraph::new(findings), below);
    frame.render_widget(Line::from("q: quit   ↑ ↓: scroll").style(Modifier::DIM), keys);
}

fn cluster_summary_lines(
    history: &SampleHistory,
    sample: &ClusterSample,
    now: Instant,
    is_healthy: bool,
) -> Vec<Line<'static>> {
    let mut total = LoadStats::default();
    let loads = sample.node_views.iter().filter_map(|view| history.node_load(&view.node.name));
    loads.for_each(|load| total.merge(&load));
    let ready = sample.node_views.iter().filter(|view| view.is_ready()).count();
    let regions: BTreeSet<&str> = sample.node_views.iter().map(|view| view.node.region.as_str()).collect();
    let state = format!("{ready} of {} nodes ready, {} regions", sample.node_views.len(), regions.len());
    let age = now.saturating_duration_since(sample.taken_at);
    let stale_notice = format!("; STALE: no response for {} s", age.as_secs());
    let is_stale = age > STATUS_POLL_INTERVAL * MISSED_POLLS_BEFORE_STALE;
    let is_ok = is_healthy && !is_stale;
    let first = Line::from(if is_stale { state + &stale_notice } else { state });
    vec![
        first.style(if is_ok { Color::Green } else { Color::Yellow }),
        Line::from(format!(
            "{:.0} reads/s (p99 {}), {:.0} writes/s (p99 {}), {:.0} errors/s",
            total.read_histogram.requests_per_s,
            format_p99(&total.read_histogram),
            total.write_histogram.requests_per_s,
            format_p99(&total.write_histogram),
            total.errors_per_s,
        )),
        Line::from(format!("{}/s between regions", format_byte_size(total.wan_bytes_per_s as u64))),
    ]
}

fn draw_node_table(
    frame: &mut Frame,
    area: Rect,
    history: &SampleHistory,
    sample: &ClusterSample,
    table: &mut TableState,
) {
    let rows: Vec<_> = sample
        .node_views
        .iter()
        .map(|view| node_row_cells(view, history.node_load(&view.node.name)))
        .collect();
    let width = |column: usize| {
        let widest = rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        u16::try_from(widest.max(COLUMN_HEADINGS[column].len()).max(COLUMN_WIDTHS_MIN[column]))
            .unwrap_or(u16::MAX)
    };
    let mut shown: Vec<usize> = (0..COLUMN_HEADINGS.len()).collect();
    for optional in COLUMNS_HIDDEN_WHEN_NARROW {
        // Columns are one space apart.
        if shown.iter().map(|column| usize::from(width(*column)) + 1).sum::<usize>()
            > usize::from(area.width) + 1
        {
            shown.retain(|column| COLUMN_HEADINGS[*column] != optional);
        }
    }
    let widths: Vec<Constraint> = shown.iter().map(|column| Constraint::Length(width(*column))).collect();
    let header = Row::new(shown.iter().map(|column| COLUMN_HEADINGS[*column])).style(Modifier::BOLD);
    let rows = sample.node_views.iter().zip(&rows).map(|(view, row)| {
        let style = if view.is_ready() { Style::default() } else { Style::from(Color::Red) };
        Row::new(shown.iter().map(|column| row[*column].as_str())).style(style)
    });
    let nodes = Table::new(rows, widths).header(header).row_highlight_style(Modifier::REVERSED);
    frame.render_stateful_widget(nodes, area, table);
}

fn node_row_cells(view: &NodeStatusView, load: Option<LoadStats>) -> [String; COLUMN_HEADINGS.len()] {
    let name = view.node.name.clone();
    let state = view.readiness_label().to_owned();
    let Ok(status) = &view.status else {
        let mut cells = [const { String::new() }; COLUMN_HEADINGS.len()];
        (cells[0], cells[1]) = (name, state);
        return cells;
    };
    let load_cell =
        |format_cell: &dyn Fn(&LoadStats) -> String| load.as_ref().map(format_cell).unwrap_or_default();
    [
        name,
        state,
        format_session_count(view),
        load_cell(&|load| format!("{:.0}", load.read_histogram.requests_per_s)),
        load_cell(&|load| format_p99(&load.read_histogram)),
        load_cell(&|load| format!("{:.0}", load.write_histogram.requests_per_s)),
        load_cell(&|load| format_p99(&load.write_histogram)),
        load_cell(&|load| format!("{:.0}%", load.cpu_utilization * 100.0)),
        format_byte_size(status.resident_bytes),
        format_byte_size(status.disk_bytes),
        format_duration_ms(view.highest_replication_lag_ms()),
    ]
}

fn format_p99(requests: &RequestRateAndLatency) -> String {
    let Some(time) = requests.p99_latency() else { return "–".to_owned() };
    let time_us = time.as_micros();
    if time_us < 1_000 { format!("{time_us} µs") } else { format!("{} ms", time_us / 1_000) }
}

/// Returns the problems that `sojourn doctor` would report, wrapped to the terminal's width.
fn health_problem_lines(sample: &ClusterSample, width: u16) -> Vec<Line<'static>> {
    let mut lines = Vec::new();
    for finding in diagnose_cluster(&sample.node_views, host::now_unix_ms()) {
        let mut line = "✗".to_owned();
        for word in escape_for_terminal(&finding.summary_line()).split(' ') {
            if line.chars().count() + 1 + word.chars().count() > usize::from(width) {
                lines.push(std::mem::replace(&mut line, " ".to_owned()));
            }
            line.extend([" ", word]);
        }
        lines.push(line);
    }
    lines.into_iter().map(|line| Line::from(line).style(Color::Yellow)).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ratatui::Terminal;
    use ratatui::backend::TestBackend;
    use sojourn_client::cluster_types::PeerStatus;

    use super::super::rates::tests::busy_node_view;
    use super::*;

    #[test]
    fn shows_every_node_and_its_problems() {
        let start = host::now();
        let mut history = SampleHistory::default();
        for second in 0..3 {
            let mut unreachable_node = busy_node_view("eu-2", 0);
            unreachable_node.status = Err("connection refused".into());
            let taken_at = start + Duration::from_secs(second);
            history.add_sample(ClusterSample {
                taken_at,
                node_views: vec![busy_node_view("eu-1", 100 + second), unreachable_node],
            });
        }
        let render = |width, height, now| {
            let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
            terminal.draw(|frame| draw_dashboard(frame, &history, now, &mut TableState::default())).unwrap();
            terminal.backend().to_string()
        };
        let wide = render(120, 12, start + Duration::from_secs(2));
        for part in
            ["1 of 2 nodes ready", "10 reads/s (p99 1 ms)", "eu-1", "25%", "DISK", "eu-2: connection refused"]
        {
            assert!(wide.contains(part), "no {part:?} in\n{wide}");
        }
        assert!(render(120, 12, start + Duration::from_secs(60)).contains("no response for 58 s"));
        assert!(render(30, 5, start).contains("1 of 2"), "a small terminal must show as much as fits");
    }

    #[test]
    fn no_value_is_truncated_in_80_columns() {
        let start = host::now();
        let mut history = SampleHistory::default();
        for second in 0..2 {
            let mut busy = busy_node_view("sojourn-eu-west-10", 100 + second * 12_345);
            let status = busy.status.as_mut().unwrap();
            status.live_sessions = Some(12_345_678);
            status.peers = vec![PeerStatus { lag_ms: 987, ..Default::default() }];
            history.add_sample(ClusterSample {
                taken_at: start + Duration::from_secs(second),
                node_views: vec![busy],
            });
        }
        let mut terminal = Terminal::new(TestBackend::new(80, 24)).unwrap();
        terminal.draw(|frame| draw_dashboard(frame, &history, start, &mut TableState::default())).unwrap();
        let screen = terminal.backend().to_string();
        for part in ["sojourn-eu-west-10 ready", " 12345678 123450 ", " 1 ms ", "WRITES/S", " 987 ms"] {
            assert!(screen.contains(part), "no {part:?} in\n{screen}");
        }
    }
}
