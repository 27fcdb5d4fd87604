//! The forwarder's progress, as metrics and as log lines.

use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use sojourn_client::WatchProgress;

use crate::runtime;

const PROGRESS_LOG_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) struct Metrics(Mutex<Snapshot>);

#[derive(Clone, Copy, Default)]
struct Snapshot {
    events: u64,
    gaps: u64,
    failures: u64,
    truncated_events: u64,
    is_destination_up: bool,
    /// The destination has all events until this time. It is the start time until the nodes report one.
    complete_until_ms: u64,
    log_retention_ms: Option<u64>,
}

impl Snapshot {
    fn lag(&self) -> Duration {
        Duration::from_millis(runtime::now_unix_ms().saturating_sub(self.complete_until_ms))
    }
}

impl Metrics {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Snapshot { complete_until_ms: runtime::now_unix_ms(), ..Snapshot::default() }))
    }

    pub(crate) fn record_read(&self, gaps: usize, progress: WatchProgress) {
        let mut state = self.0.lock();
        state.gaps += gaps as u64;
        state.log_retention_ms = progress.log_retention_ms.or(state.log_retention_ms);
        // After a restart, an undelivered batch can be older than the process.
        state.complete_until_ms = state.complete_until_ms.min(progress.complete_until_ms.unwrap_or(u64::MAX));
    }

    pub(crate) fn record_delivery(&self, events: usize, progress: WatchProgress) {
        let mut state = self.0.lock();
        state.events += events as u64;
        state.is_destination_up = true;
        state.complete_until_ms = progress.complete_until_ms.unwrap_or(state.complete_until_ms);
    }

    pub(crate) fn record_failure(&self) {
        let mut state = self.0.lock();
        state.failures += 1;
        state.is_destination_up = false;
    }

    pub(crate) fn record_truncation(&self, event_id: &str) {
        self.0.lock().truncated_events += 1;
        tracing::warn!("event {event_id} is too large for the destination, and was sent without its content");
    }

    /// Returns the metrics in the OpenMetrics text format.
    pub(crate) fn encode(&self) -> String {
        let state = *self.0.lock();
        let mut registry = Registry::with_prefix("sojourn_forward");
        for (name, help, value) in [
            ("events", "Events that the destination has acknowledged", state.events),
            ("gaps", "Gaps in the change feed, one for each affected partition", state.gaps),
            ("failures", "Failed attempts to deliver a batch", state.failures),
            (
                "truncated_events",
                "Oversized events that were sent without their content",
                state.truncated_events,
            ),
        ] {
            registry.register(name, help, ConstCounter::new(value));
        }
        let up = ConstGauge::new(i64::from(state.is_destination_up));
        registry.register("destination_up", "0 if the latest delivery attempt failed, otherwise 1", up);
        let lag = state.lag();
        registry.register(
            "lag_seconds",
            "How far the destination is behind the nodes",
            ConstGauge::new(lag.as_secs_f64()),
        );
        if let Some(retention_ms) = state.log_retention_ms {
            let remaining =
                ConstGauge::new(Duration::from_millis(retention_ms).saturating_sub(lag).as_secs_f64());
            registry.register(
                "retention_remaining_seconds",
                "Estimated time until undelivered events leave the nodes' logs",
                remaining,
            );
        }
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _ = prometheus_client::encoding::text::encode(&mut text, &registry);
        text
    }

    /// Never returns. It is silent while the forwarder is idle and up to date.
    pub(crate) async fn log_progress(&self) {
        let mut logged_events = 0;
        loop {
            tokio::time::sleep(PROGRESS_LOG_INTERVAL).await;
            let state = *self.0.lock();
            if state.events != logged_events || state.lag() > PROGRESS_LOG_INTERVAL {
                tracing::info!(
                    events = state.events,
                    gaps = state.gaps,
                    lag_seconds = state.lag().as_secs(),
                    "progress"
                );
                logged_events = state.events;
            }
        }
    }
}
