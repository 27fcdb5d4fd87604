//! Sets up logging to standard error, with a filter that can be changed at runtime.

use std::io::{IsTerminal, stderr};
use std::sync::Arc;

use opentelemetry_sdk::trace::SdkTracerProvider;
use parking_lot::Mutex;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::reload::{self, Handle};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry, fmt};

use super::events::{LogEvents, Recorder};
use super::{LogFormat, TelemetryConfig, traces};
use crate::env::Clock;

/// A handle to the process's logging and tracing: the log filter, the recent events and the trace exporter.
pub struct Logs {
    filter: Handle<EnvFilter, Registry>,
    configured: String,
    in_force: Mutex<String>,
    events: Arc<LogEvents>,
    spans: Option<SdkTracerProvider>,
}

impl Logs {
    /// Starts logging to standard error, and exporting traces if a collector is configured. Has no effect on
    /// logging if a global subscriber is already installed.
    ///
    /// `node` is the instance name that traces carry. Call this function on the node's tokio runtime.
    ///
    /// # Errors
    /// Returns a message that names the invalid setting.
    pub fn start(config: &TelemetryConfig, node: &str, clock: Arc<dyn Clock>) -> Result<Arc<Self>, String> {
        let parsed = parse(&config.log_filter);
        let parsed =
            parsed.map_err(|error| format!("telemetry.log_filter is {:?}: {error}", config.log_filter))?;
        let (filter, handle) = reload::Layer::new(parsed);
        // Internal logging errors would also go to standard error, and would panic if it is not writable. A
        // full log disk must not crash the node.
        let lines = fmt::layer().with_writer(stderr).log_internal_errors(false);
        let lines: Box<dyn Layer<Registry> + Send + Sync> = match config.log_format {
            LogFormat::Human => lines.with_ansi(stderr().is_terminal()).boxed(),
            LogFormat::Json => lines.json().boxed(),
        };
        let events = Arc::new(LogEvents::new(clock));
        let of_note = Targets::new()
            .with_default(LevelFilter::INFO)
            .with_target("openraft", LevelFilter::OFF)
            .with_target(traces::TARGET, LevelFilter::OFF);
        let is_traced = !config.trace_endpoint.is_empty();
        let spans = is_traced.then(|| traces::exporter(config, node)).transpose()?;
        let tracing = spans.as_ref().map(|spans| {
            let only = Targets::new().with_target(traces::TARGET, LevelFilter::INFO);
            let layer = tracing_opentelemetry::layer().with_tracer(traces::tracer(spans));
            layer.with_location(false).with_threads(false).with_target(false).with_filter(only)
        });
        let _already_logging = tracing_subscriber::registry()
            .with(lines.with_filter(filter))
            .with(Recorder(events.clone()).with_filter(of_note))
            .with(tracing)
            .try_init();
        let configured = config.log_filter.clone();
        Ok(Arc::new(Self {
            filter: handle,
            in_force: Mutex::new(configured.clone()),
            configured,
            events,
            spans,
        }))
    }

    /// Replaces the log filter, and returns the filter that is now active. An empty `filter` restores the
    /// configured filter.
    ///
    /// # Errors
    /// Fails if the filter is malformed.
    pub fn set_filter(&self, filter: &str) -> Result<String, String> {
        let filter = if filter.is_empty() { &self.configured } else { filter };
        let parsed = parse(filter).map_err(|error| error.to_string())?;
        self.filter.reload(parsed).map_err(|error| error.to_string())?;
        *self.in_force.lock() = filter.to_owned();
        crate::info!(filter, "changed the log filter");
        Ok(filter.to_owned())
    }

    /// Returns the active log filter.
    #[must_use]
    pub fn filter(&self) -> String {
        self.in_force.lock().clone()
    }

    /// Returns the buffer of recent log events.
    #[must_use]
    pub fn events(&self) -> &LogEvents {
        &self.events
    }

    /// Flushes pending spans and shuts down the trace exporter. This blocks, so call it outside the tokio
    /// runtime, but while the runtime is still running.
    pub fn finish(&self) {
        if let Some(Err(error)) = self.spans.as_ref().map(SdkTracerProvider::shutdown) {
            crate::warn!(%error, "cannot flush the remaining traces");
        }
    }
}

fn parse(filter: &str) -> Result<EnvFilter, Box<dyn std::error::Error + Send + Sync>> {
    // Hide trace spans from the log. Otherwise every log line of a traced request would repeat them.
    Ok(EnvFilter::try_new(filter)?.add_directive(format!("{}=off", traces::TARGET).parse()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::SystemClock;

    #[test]
    fn the_filter_changes_while_it_logs_and_a_malformed_one_changes_nothing() {
        let logs = Logs::start(&TelemetryConfig::default(), "eu-1", Arc::new(SystemClock::new())).unwrap();
        let count = || logs.events().after(0).len();
        assert_eq!(logs.set_filter("warn,sojourn_node=debug").unwrap(), "warn,sojourn_node=debug");
        logs.set_filter("sojourn_node=loudly").unwrap_err();
        assert_eq!(logs.filter(), "warn,sojourn_node=debug");
        crate::info!(peer = "us-1", "a line\nof two");
        let last = logs.events().after(0).pop().unwrap();
        assert_eq!((last.level, last.text.as_str()), ("INFO", "a line\nof two peer=us-1"));
        assert!(logs.events().after(last.number).is_empty() && count() > 0);
        assert_eq!(logs.set_filter("").unwrap(), "info,openraft=off");
    }
}
