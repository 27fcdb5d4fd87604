//! Renders the `sojourn top` dashboard.

use std::collections::BTreeSet;

use ratatui::Frame;
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Paragraph, Row, Table, TableState, Wrap};
use sojourn_toolkit::cluster::NodeView;
use sojourn_toolkit::host;
use sojourn_toolkit::output::{human_bytes, plain};
use tokio::time::Instant;

use super::REFRESH;
use super::load::{Calls, History, Load, Sample};
use crate::doctor::examine;
use crate::times::duration;

/// The data is marked as stale after this many refresh intervals without a new sample.
const SILENT_REFRESHES: u32 = 5;

const COLUMNS: [&str; 11] =
    ["NODE", "STATE", "SESSIONS", "READS/S", "P99", "WRITES/S", "P99", "CPU", "MEMORY", "DISK", "LAG"];

/// Minimum column widths that fit typical values, so that the columns do not jump between refreshes.
const MIN_WIDTHS: [usize; COLUMNS.len()] = [0, 0, 0, 0, 6, 0, 6, 4, 9, 9, 6];

/// A narrow terminal omits these columns, in this order, instead of truncating all of them.
const OPTIONAL_COLUMNS: [&str; 3] = ["DISK", "MEMORY", "SESSIONS"];

/// Draws the cluster summary, node table and health findings for the latest sample.
pub(super) fn draw(frame: &mut Frame, history: &History, now: Instant, table: &mut TableState) {
    let Some(sample) = history.last() else { return };
    let findings = findings(sample, frame.area().width);
    let heights = [
        Constraint::Length(3),
        Constraint::Min(4),
        Constraint::Length(u16::try_from(findings.len()).unwrap_or(u16::MAX).min(frame.area().height / 3)),
        Constraint::Length(1),
    ];
    let [summary, nodes, below, keys] = Layout::vertical(heights).areas(frame.area());
    frame.render_widget(
        Paragraph::new(totals(history, sample, now, findings.is_empty())).wrap(Wrap { trim: true }),
        summary,
    );
    draw_nodes(frame, nodes, history, sample, table);
    frame.render_widget(Paragraph::new(findings), below);
    frame.render_widget(Line::from("q: quit   ↑ ↓: scroll").style(Modifier::DIM), keys);
}

fn totals(history: &History, sample: &Sample, now: Instant, is_healthy: bool) -> Vec<Line<'static>> {
    let mut total = Load::default();
    let loads = sample.views.iter().filter_map(|view| history.load(&view.node.name));
    loads.for_each(|load| total.add(&load));
    let ready = sample.views.iter().filter(|view| view.is_ready()).count();
    let regions: BTreeSet<&str> = sample.views.iter().map(|view| view.node.region.as_str()).collect();
    let state = format!("{ready} of {} nodes ready, {} regions", sample.views.len(), regions.len());
    let age = now.saturating_duration_since(sample.at);
    let old = format!("; STALE: no response for {} s", age.as_secs());
    let is_old = age > REFRESH * SILENT_REFRESHES;
    let is_well = is_healthy && !is_old;
    let first = Line::from(if is_old { state + &old } else { state });
    vec![
        first.style(if is_well { Color::Green } else { Color::Yellow }),
        Line::from(format!(
            "{:.0} reads/s (p99 {}), {:.0} writes/s (p99 {}), {:.0} errors/s",
            total.reads.rate,
            within(&total.reads),
            total.writes.rate,
            within(&total.writes),
            total.errors,
        )),
        Line::from(format!("{}/s between regions", human_bytes(total.wan_bytes as u64))),
    ]
}

fn draw_nodes(frame: &mut Frame, area: Rect, history: &History, sample: &Sample, table: &mut TableState) {
    let rows: Vec<_> = sample.views.iter().map(|view| cells(view, history.load(&view.node.name))).collect();
    let width = |column: usize| {
        let widest = rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        u16::try_from(widest.max(COLUMNS[column].len()).max(MIN_WIDTHS[column])).unwrap_or(u16::MAX)
    };
    let mut shown: Vec<usize> = (0..COLUMNS.len()).collect();
    for optional in OPTIONAL_COLUMNS {
        // Columns are one space apart.
        if shown.iter().map(|column| usize::from(width(*column)) + 1).sum::<usize>()
            > usize::from(area.width) + 1
        {
            shown.retain(|column| COLUMNS[*column] != optional);
        }
    }
    let widths: Vec<Constraint> = shown.iter().map(|column| Constraint::Length(width(*column))).collect();
    let header = Row::new(shown.iter().map(|column| COLUMNS[*column])).style(Modifier::BOLD);
    let rows = sample.views.iter().zip(&rows).map(|(view, row)| {
        let style = if view.is_ready() { Style::default() } else { Style::from(Color::Red) };
        Row::new(shown.iter().map(|column| row[*column].as_str())).style(style)
    });
    let nodes = Table::new(rows, widths).header(header).row_highlight_style(Modifier::REVERSED);
    frame.render_stateful_widget(nodes, area, table);
}

fn cells(view: &NodeView, load: Option<Load>) -> [String; COLUMNS.len()] {
    let (name, state) = (view.node.name.clone(), view.state().to_owned());
    let Ok(status) = &view.status else {
        let mut cells = [const { String::new() }; COLUMNS.len()];
        (cells[0], cells[1]) = (name, state);
        return cells;
    };
    let told = |of: &dyn Fn(&Load) -> String| load.as_ref().map(of).unwrap_or_default();
    [
        name,
        state,
        view.live_sessions().map(|count| count.to_string()).unwrap_or_default(),
        told(&|load| format!("{:.0}", load.reads.rate)),
        told(&|load| within(&load.reads)),
        told(&|load| format!("{:.0}", load.writes.rate)),
        told(&|load| within(&load.writes)),
        told(&|load| format!("{:.0}%", load.cpu * 100.0)),
        human_bytes(status.resident_bytes),
        human_bytes(status.disk_bytes),
        duration(view.lag_ms()),
    ]
}

fn within(calls: &Calls) -> String {
    let Some(time) = calls.percentile_99() else { return "–".to_owned() };
    let time_us = time.as_micros();
    if time_us < 1_000 { format!("{time_us} µs") } else { format!("{} ms", time_us / 1_000) }
}

/// Returns the problems that `sojourn doctor` would report, wrapped to the terminal's width.
fn findings(sample: &Sample, width: u16) -> Vec<Line<'static>> {
    let mut lines = Vec::new();
    for finding in examine(&sample.views, host::unix_ms()) {
        let mut line = "✗".to_owned();
        for word in plain(&finding.headline()).split(' ') {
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

    use super::super::load::tests::view;
    use super::*;

    #[test]
    fn the_screen_has_every_node_and_what_is_wrong() {
        let (start, mut history) = (host::now(), History::default());
        for second in 0..3 {
            let mut silent = view("eu-2", 0);
            silent.status = Err("connection refused".into());
            let at = start + Duration::from_secs(second);
            history.add(Sample { at, views: vec![view("eu-1", 100 + second), silent] });
        }
        let shown = |width, height, now| {
            let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
            terminal.draw(|frame| draw(frame, &history, now, &mut TableState::default())).unwrap();
            terminal.backend().to_string()
        };
        let wide = shown(120, 12, start + Duration::from_secs(2));
        for part in
            ["1 of 2 nodes ready", "10 reads/s (p99 1 ms)", "eu-1", "25%", "DISK", "eu-2: connection refused"]
        {
            assert!(wide.contains(part), "no {part:?} in\n{wide}");
        }
        assert!(shown(120, 12, start + Duration::from_secs(60)).contains("no response for 58 s"));
        assert!(shown(30, 5, start).contains("1 of 2"), "a small terminal shows what fits");
    }

    #[test]
    fn no_value_is_truncated_in_80_columns() {
        let start = host::now();
        let mut history = History::default();
        for second in 0..2 {
            let mut busy = view("sojourn-eu-west-10", 100 + second * 12_345);
            let status = busy.status.as_mut().unwrap();
            status.live_sessions = Some(12_345_678);
            status.peers = vec![PeerStatus { lag_ms: 987, ..Default::default() }];
            history.add(Sample { at: start + Duration::from_secs(second), views: vec![busy] });
        }
        let mut terminal = Terminal::new(TestBackend::new(80, 24)).unwrap();
        terminal.draw(|frame| draw(frame, &history, start, &mut TableState::default())).unwrap();
        let screen = terminal.backend().to_string();
        for part in ["sojourn-eu-west-10 ready", " 12345678 123450 ", " 1 ms ", "WRITES/S", " 987 ms"] {
            assert!(screen.contains(part), "no {part:?} in\n{screen}");
        }
    }
}
