//! The live node table of `sojourn up`. On a terminal it is redrawn in place; otherwise it is printed again
//! on each change.

use indicatif::{MultiProgress, ProgressBar, ProgressStyle};
use serde_json::json;
use sojourn_toolkit::cluster::{NodeStatusView, WanLinkStatus};
use sojourn_toolkit::output::{Output, Table, escape_for_terminal};
use sojourn_toolkit::wan::LinkMode;

/// A continuously updated table of the local cluster's nodes.
pub(super) struct LiveNodeTable<'a> {
    output: &'a Output,
    /// The terminal area in which the table is redrawn, and its lines. Each line is a progress bar that shows
    /// only the text of one row. `None` if the output is not interactive.
    terminal_rows: Option<(MultiProgress, Vec<ProgressBar>)>,
    last_printed_node_and_link_states: Vec<String>,
}

impl<'a> LiveNodeTable<'a> {
    /// Creates the table. Nothing is drawn until the first update.
    pub(super) fn new(output: &'a Output) -> Self {
        let terminal_rows = output.is_interactive().then(|| (MultiProgress::new(), Vec::new()));
        Self { output, terminal_rows, last_printed_node_and_link_states: Vec::new() }
    }

    /// Redraws the table with the current state of the nodes and of the links between regions.
    pub(super) fn update(&mut self, views: &[NodeStatusView], links: &[WanLinkStatus]) {
        match &mut self.terminal_rows {
            Some((screen, bars)) => redraw_rows(screen, bars, &render_rows(views, links)),
            None => self.print_if_changed(views, links),
        }
    }

    /// Prints a warning that stays visible when the table is redrawn.
    pub(super) fn print_warning(&self, text: &str) {
        // The text can span several lines, because it may include the tail of a node's log.
        for line in text.lines() {
            match &self.terminal_rows {
                // Ignore write errors: there is no other place to show the warning.
                Some((screen, _)) => drop(screen.println(escape_for_terminal(line))),
                None => self.output.print_note(line),
            }
        }
    }

    fn print_if_changed(&mut self, views: &[NodeStatusView], links: &[WanLinkStatus]) {
        let states: Vec<String> = views
            .iter()
            .map(NodeStatusView::readiness_description)
            .chain([format_partitioned_links(links)])
            .collect();
        if states == self.last_printed_node_and_link_states {
            return;
        }
        self.last_printed_node_and_link_states = states;
        for row in render_rows(views, links) {
            self.output.print_line(row);
        }
        let node =
            |view: &NodeStatusView| json!({ "name": view.node.name, "state": view.readiness_description() });
        let nodes: Vec<_> = views.iter().map(node).collect();
        self.output.print_json_line(
            &json!({ "event": "changed", "nodes": nodes, "cut": format_partitioned_links(links) }),
        );
    }
}

fn redraw_rows(screen: &MultiProgress, bars: &mut Vec<ProgressBar>, rows: &[String]) {
    while bars.len() < rows.len() {
        let style = ProgressStyle::with_template("{msg}").unwrap_or_else(|_| ProgressStyle::default_bar());
        bars.push(screen.add(ProgressBar::new_spinner().with_style(style)));
    }
    for (bar, row) in bars.iter().zip(rows) {
        bar.set_message(row.clone());
        bar.tick();
    }
}

fn render_rows(views: &[NodeStatusView], links: &[WanLinkStatus]) -> Vec<String> {
    let mut table = Table::new(["NODE", "REGION", "STATE", "SESSIONS", "LAG"]);
    for view in views {
        let sessions = super::status::format_session_count(view);
        table.add_row([
            view.node.name.clone(),
            view.node.region.clone(),
            view.readiness_description(),
            sessions,
            format!("{} ms", view.highest_replication_lag_ms()),
        ]);
    }
    let mut rows = table.render();
    rows.push(format!("cut links: {}", format_partitioned_links(links)));
    rows
}

fn format_partitioned_links(links: &[WanLinkStatus]) -> String {
    let cut: Vec<String> = links
        .iter()
        .filter(|link| link.mode != LinkMode::Up)
        .map(|link| format!("{} → {}", link.from, link.to))
        .collect();
    if cut.is_empty() { "none".to_owned() } else { cut.join(", ") }
}
