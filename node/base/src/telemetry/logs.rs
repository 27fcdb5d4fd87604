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

use super::events::{LogBufferLayer, LogEventBuffer};
use super::{LogFormat, TelemetryConfig, traces};
use crate::env::Clock;

/// A handle to the process's logging and tracing: the log filter, the recent events and the trace exporter.
pub struct LoggingHandle {
    filter_handle: Handle<EnvFilter, Registry>,
    configured_filter: String,
    active_filter: Mutex<String>,
    events: Arc<LogEventBuffer>,
    tracer_provider: Option<SdkTracerProvider>,
}

impl LoggingHandle {
    /// Starts logging to standard error. If a collector is configured, also starts exporting traces. Has no
    /// effect on logging if a global subscriber is already installed.
    ///
    /// `node` is the node's name, which traces report as their service instance. Call this function on the
    /// node's tokio runtime.
    ///
    /// # Errors
    /// Returns a message that names the invalid setting.
    pub fn start(config: &TelemetryConfig, node: &str, clock: Arc<dyn Clock>) -> Result<Arc<Self>, String> {
        let parsed = parse_filter(&config.log_filter);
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
        let events = Arc::new(LogEventBuffer::new(clock));
        let recorded_targets = Targets::new()
            .with_default(LevelFilter::INFO)
            .with_target("openraft", LevelFilter::OFF)
            .with_target(traces::EXPORTED_SPAN_TRACING_TARGET, LevelFilter::OFF);
        let is_traced = !config.trace_endpoint.is_empty();
        let provider = is_traced.then(|| traces::build_tracer_provider(config, node)).transpose()?;
        let tracing = provider.as_ref().map(|provider| {
            let span_targets =
                Targets::new().with_target(traces::EXPORTED_SPAN_TRACING_TARGET, LevelFilter::INFO);
            let layer = tracing_opentelemetry::layer().with_tracer(traces::build_tracer(provider));
            layer.with_location(false).with_threads(false).with_target(false).with_filter(span_targets)
        });
        let _already_logging = tracing_subscriber::registry()
            .with(lines.with_filter(filter))
            .with(LogBufferLayer(events.clone()).with_filter(recorded_targets))
            .with(tracing)
            .try_init();
        let configured_filter = config.log_filter.clone();
        Ok(Arc::new(Self {
            filter_handle: handle,
            active_filter: Mutex::new(configured_filter.clone()),
            configured_filter,
            events,
            tracer_provider: provider,
        }))
    }

    /// Replaces the log filter, and returns the filter that is now active. An empty `filter` restores the
    /// configured filter.
    ///
    /// # Errors
    /// Fails if the filter is malformed.
    pub fn set_filter(&self, filter: &str) -> Result<String, String> {
        let filter = if filter.is_empty() { &self.configured_filter } else { filter };
        let parsed = parse_filter(filter).map_err(|error| error.to_string())?;
        self.filter_handle.reload(parsed).map_err(|error| error.to_string())?;
        *self.active_filter.lock() = filter.to_owned();
        crate::info!(filter, "changed the log filter");
        Ok(filter.to_owned())
    }

    /// Returns the active log filter.
    #[must_use]
    pub fn current_filter(&self) -> String {
        self.active_filter.lock().clone()
    }

    /// Returns the buffer of recent log events.
    #[must_use]
    pub fn events(&self) -> &LogEventBuffer {
        &self.events
    }

    /// Flushes pending spans and shuts down the trace exporter.
    ///
    /// This call blocks, so make it from a thread outside the tokio runtime. The runtime must still be
    /// running, because it sends the spans.
    pub fn shut_down_tracing(&self) {
        if let Some(Err(error)) = self.tracer_provider.as_ref().map(SdkTracerProvider::shutdown) {
            crate::warn!(%error, "cannot flush the remaining traces");
        }
    }
}

fn parse_filter(filter: &str) -> Result<EnvFilter, Box<dyn std::error::Error + Send + Sync>> {
    // Hide trace spans from the log. Otherwise every log line of a traced request would repeat them.
    Ok(EnvFilter::try_new(filter)?
        .add_directive(format!("{}=off", traces::EXPORTED_SPAN_TRACING_TARGET).parse()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::SystemClock;

    #[test]
    fn reloads_filter_at_runtime_and_rejects_malformed_filter() {
        let logs =
            LoggingHandle::start(&TelemetryConfig::default(), "eu-1", Arc::new(SystemClock::new())).unwrap();
        let count = || logs.events().events_after_sequence_number(0).len();
        assert_eq!(logs.set_filter("warn,sojourn_node=debug").unwrap(), "warn,sojourn_node=debug");
        logs.set_filter("sojourn_node=loudly").unwrap_err();
        assert_eq!(logs.current_filter(), "warn,sojourn_node=debug");
        crate::info!(peer = "us-1", "a line\nof two");
        let last = logs.events().events_after_sequence_number(0).pop().unwrap();
        assert_eq!((last.level, last.text.as_str()), ("INFO", "a line\nof two peer=us-1"));
        assert!(logs.events().events_after_sequence_number(last.number).is_empty() && count() > 0);
        assert_eq!(logs.set_filter("").unwrap(), "info,openraft=off");
    }
}
