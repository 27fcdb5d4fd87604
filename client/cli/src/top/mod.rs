//! `sojourn top`: a live terminal dashboard of the cluster's nodes.

mod rates;
mod screen;

use std::time::Duration;

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use ratatui::widgets::TableState;
use sojourn_toolkit::cluster::{ClusterLocation, fetch_member_views};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;
use tokio::sync::watch;

use self::rates::{ClusterSample, SampleHistory};

/// The time between two polls of the nodes' status.
const STATUS_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The timeout of each status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// How often the screen is redrawn while no key is pressed.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);

/// Shows the dashboard until the user presses `q`, Esc or Ctrl-C.
pub(crate) async fn run(location: &ClusterLocation, output: &Output) -> Result<(), CliError> {
    if !output.is_interactive() {
        let message = "`top` needs a terminal; use `sojourn status --json` in scripts";
        return Err(CliError::Usage(message.to_owned()));
    }
    // Poll once before taking over the terminal, so that argument and connection errors are printed normally.
    let node_views = fetch_member_views(location, STATUS_TIMEOUT, false).await?;
    let (sender, samples) = watch::channel(ClusterSample { taken_at: host::now(), node_views });
    let polling = async {
        loop {
            tokio::time::sleep(STATUS_POLL_INTERVAL).await;
            // If a poll fails, the last sample stays on the screen and is eventually marked as stale.
            if let Ok(node_views) = fetch_member_views(location, STATUS_TIMEOUT, false).await {
                sender.send_replace(ClusterSample { taken_at: host::now(), node_views });
            }
        }
    };
    let mut terminal = ratatui::try_init()
        .map_err(|error| CliError::from_io_error("cannot initialize the terminal", error))?;
    let screen = tokio::task::spawn_blocking(move || run_ui_loop(&mut terminal, samples));
    let outcome = tokio::select! {
        ended = screen => ended,
        () = polling => Ok(Ok(())),
    };
    ratatui::restore();
    let outcome = outcome.map_err(|error| CliError::Other(error.to_string()))?;
    outcome.map_err(|error| CliError::from_io_error("cannot draw to the terminal", error))
}

/// Draws the dashboard and handles key presses until the user quits. It runs on a blocking thread, because
/// reading keys blocks.
fn run_ui_loop(
    terminal: &mut DefaultTerminal,
    mut samples: watch::Receiver<ClusterSample>,
) -> std::io::Result<()> {
    let mut history = SampleHistory::default();
    let mut table = TableState::default().with_selected(0);
    history.add_sample(samples.borrow_and_update().clone());
    loop {
        let now = host::now();
        terminal.draw(|frame| screen::draw_dashboard(frame, &history, now, &mut table))?;
        if event::poll(REDRAW_INTERVAL)?
            && let Event::Key(key) = event::read()?
            && key.kind == KeyEventKind::Press
        {
            match key.code {
                KeyCode::Char('q') | KeyCode::Esc => return Ok(()),
                KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => return Ok(()),
                KeyCode::Down | KeyCode::Char('j') => table.select_next(),
                KeyCode::Up | KeyCode::Char('k') => table.select_previous(),
                _ => {}
            }
        }
        // An error means that polling has stopped. Keep handling keys regardless.
        if samples.has_changed().unwrap_or_default() {
            history.add_sample(samples.borrow_and_update().clone());
        }
    }
}
