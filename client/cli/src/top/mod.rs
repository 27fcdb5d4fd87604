//! `sojourn top`: a live terminal dashboard of the cluster's nodes.

mod load;
mod screen;

use std::time::Duration;

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use ratatui::widgets::TableState;
use sojourn_toolkit::cluster::{Place, views_of};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::Output;
use tokio::sync::watch;

use self::load::{History, Sample};

/// The time between two polls of the nodes' status.
const REFRESH: Duration = Duration::from_secs(1);

/// The timeout of each status request.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The longest wait for a key press before the screen is redrawn.
const FRAME: Duration = Duration::from_millis(100);

/// Shows the dashboard until the user presses `q`, Esc or Ctrl-C.
pub(crate) async fn run(place: &Place, output: &Output) -> Result<(), CliError> {
    if !output.is_interactive() {
        let why = "`top` needs a terminal; use `sojourn status --json` in scripts";
        return Err(CliError::Usage(why.to_owned()));
    }
    // Poll once before taking over the terminal, so that argument and connection errors are printed normally.
    let views = views_of(place, TIMEOUT, false).await?;
    let (sender, samples) = watch::channel(Sample { at: host::now(), views });
    let asking = async {
        loop {
            tokio::time::sleep(REFRESH).await;
            // If a poll fails, the last sample stays on the screen and is eventually marked as stale.
            if let Ok(views) = views_of(place, TIMEOUT, false).await {
                sender.send_replace(Sample { at: host::now(), views });
            }
        }
    };
    let mut terminal =
        ratatui::try_init().map_err(|error| CliError::io("cannot initialize the terminal", error))?;
    let screen = tokio::task::spawn_blocking(move || show(&mut terminal, samples));
    let outcome = tokio::select! {
        ended = screen => ended,
        () = asking => Ok(Ok(())),
    };
    ratatui::restore();
    let outcome = outcome.map_err(|error| CliError::Failed(error.to_string()))?;
    outcome.map_err(|error| CliError::io("cannot draw to the terminal", error))
}

/// Draws the dashboard and handles key presses until the user quits. It runs on a blocking thread, because
/// reading keys blocks.
fn show(terminal: &mut DefaultTerminal, mut samples: watch::Receiver<Sample>) -> std::io::Result<()> {
    let (mut history, mut table) = (History::default(), TableState::default().with_selected(0));
    history.add(samples.borrow_and_update().clone());
    loop {
        let now = host::now();
        terminal.draw(|frame| screen::draw(frame, &history, now, &mut table))?;
        if event::poll(FRAME)?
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
            history.add(samples.borrow_and_update().clone());
        }
    }
}
