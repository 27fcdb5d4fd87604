//! Prints the logs of simulated nodes, with the simulated time and the node's name.

use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

pub(super) fn print_to_stderr(filter: Targets) {
    let timer: fn(&mut Writer<'_>) -> std::fmt::Result =
        |line| write!(line, "{:12.6}", turmoil::sim_elapsed().unwrap_or_default().as_secs_f64());
    let lines =
        tracing_subscriber::fmt::layer().with_writer(std::io::stderr).with_ansi(false).with_timer(timer);
    // Turmoil's span names the host. Its trace events cannot read the time, because they occur inside its own state.
    tracing_subscriber::registry().with(lines).with(filter.with_target("turmoil", LevelFilter::INFO)).init();
}
