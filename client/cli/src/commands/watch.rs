//! The `sojourn watch` command, which prints a namespace's change feed.

use sojourn_client::{Watch, WatchEvent};
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Format, Output};

use super::{feed, session};
use crate::args::WatchArgs;

/// Prints change feed events until Ctrl-C, or until `--count` events have been printed.
pub(crate) async fn run(target: &ClusterLocation, args: WatchArgs, output: &Output) -> Result<(), CliError> {
    let output = if args.json { Output::new(Format::Json) } else { output.clone() };
    let mut watch = start_watch(target, &args).await?;
    output.print_note(format!("watching namespace {}; press Ctrl-C to stop", args.source.namespace.name()));
    let mut remaining = args.count.unwrap_or(u64::MAX);
    while remaining > 0 {
        let events = tokio::select! {
            events = watch.next() => events,
            _ = tokio::signal::ctrl_c() => break,
        };
        let Some(events) = events.transpose()? else { break };
        events.iter().for_each(|event| print_event(event, &output));
        remaining = remaining.saturating_sub(events.len() as u64);
        // Save the cursor after printing, so that an interruption repeats events instead of losing them.
        if let Some(file) = &args.cursor {
            feed::write_cursor(file, &watch.cursor())?;
        }
    }
    Ok(())
}

async fn start_watch(target: &ClusterLocation, args: &WatchArgs) -> Result<Watch, CliError> {
    let client = feed::connect_to_change_feed(target, &args.source.feed_connection).await?;
    let mut request = client.watch(args.source.namespace.name());
    if let Some(principal) = &args.principal {
        request = request.principal(principal);
    }
    if let Some(id) = &args.session {
        request = request.session(&session::read_session_id(id)?);
    }
    if args.values {
        request = request.include_values();
    }
    if let Some(cursor) = args.cursor.as_deref().map(feed::read_cursor).transpose()?.flatten() {
        request = request.from_cursor(cursor);
    }
    let watch = request.await?;
    // Save the starting position now, so that a restart before the first event does not skip anything.
    if let Some(file) = &args.cursor {
        feed::write_cursor(file, &watch.cursor())?;
    }
    Ok(watch)
}

fn print_event(event: &WatchEvent, output: &Output) {
    output.print_line(feed::format_event(event));
    output.print_json_line(&feed::event_to_json(event));
}
