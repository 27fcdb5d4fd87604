//! The `sojourn watch` command, which prints a namespace's change feed.

use sojourn_client::{Watch, WatchEvent};
use sojourn_toolkit::cluster::Place;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Format, Output};

use super::{feed, session};
use crate::args::WatchArgs;

/// Prints change feed events until Ctrl-C, or until `--count` events have been printed.
pub(crate) async fn run(place: &Place, args: WatchArgs, output: &Output) -> Result<(), CliError> {
    let output = if args.json { Output::new(Format::Json) } else { output.clone() };
    let mut watch = begin(place, &args).await?;
    output.note(format!("watching namespace {}; press Ctrl-C to stop", args.source.namespace.name()));
    let mut left = args.count.unwrap_or(u64::MAX);
    while left > 0 {
        let events = tokio::select! {
            events = watch.next() => events,
            _ = tokio::signal::ctrl_c() => break,
        };
        let Some(events) = events.transpose()? else { break };
        events.iter().for_each(|event| print(event, &output));
        left = left.saturating_sub(events.len() as u64);
        // Save the cursor after printing, so that an interruption repeats events instead of losing them.
        if let Some(file) = &args.cursor {
            feed::write_cursor(file, &watch.cursor())?;
        }
    }
    Ok(())
}

async fn begin(place: &Place, args: &WatchArgs) -> Result<Watch, CliError> {
    let client = feed::connect(place, &args.source.teller).await?;
    let mut call = client.watch(args.source.namespace.name());
    if let Some(principal) = &args.principal {
        call = call.principal(principal);
    }
    if let Some(id) = &args.session {
        call = call.session(&session::session_id_of(id)?);
    }
    if args.values {
        call = call.include_values();
    }
    if let Some(cursor) = args.cursor.as_deref().map(feed::read_cursor).transpose()?.flatten() {
        call = call.from_cursor(cursor);
    }
    let watch = call.await?;
    // Save the starting position now, so that a restart before the first event does not skip anything.
    if let Some(file) = &args.cursor {
        feed::write_cursor(file, &watch.cursor())?;
    }
    Ok(watch)
}

fn print(event: &WatchEvent, output: &Output) {
    output.line(feed::line(event));
    output.json_line(&feed::to_json(event));
}
