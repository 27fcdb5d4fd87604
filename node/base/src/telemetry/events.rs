//! Keeps the most recent log events in memory, so that operators can read them remotely.

use std::collections::VecDeque;
use std::fmt::{Debug, Write};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

use crate::env::Clock;

/// The maximum number of log events that are kept in memory.
const BUFFERED_EVENTS_MAX: usize = 200;

/// The maximum length of an event's text, in characters. Longer text is truncated.
const EVENT_TEXT_CHARACTERS_MAX: usize = 1_000;

/// One recorded log event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LogEvent {
    /// The event's sequence number, which increases by one with each event.
    pub number: u64,
    /// The time of the event, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The log level: `ERROR`, `WARN` or `INFO`.
    pub level: &'static str,
    /// The log message, followed by its fields as `name=value` pairs.
    pub text: String,
}

/// A ring buffer of the most recent log events.
pub struct LogEventBuffer {
    clock: Arc<dyn Clock>,
    /// The last sequence number that was assigned, and the buffered events from oldest to newest.
    last_number_and_events: Mutex<(u64, VecDeque<LogEvent>)>,
}

impl LogEventBuffer {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, last_number_and_events: Mutex::default() }
    }

    /// Returns the buffered events whose sequence number is greater than `number`, oldest first.
    #[must_use]
    pub fn events_after_sequence_number(&self, number: u64) -> Vec<LogEvent> {
        self.last_number_and_events.lock().1.iter().filter(|event| event.number > number).cloned().collect()
    }

    fn push_event(&self, level: &'static str, text: String) {
        let at_ms = self.clock.wall_ms();
        let mut guard = self.last_number_and_events.lock();
        let (last_number, events) = &mut *guard;
        *last_number += 1;
        if events.len() == BUFFERED_EVENTS_MAX {
            events.pop_front();
        }
        events.push_back(LogEvent { number: *last_number, at_ms, level, text });
    }
}

/// Formats the message and fields of a log event as text.
#[derive(Default)]
struct EventFormatter {
    message: String,
    formatted_fields: String,
}

impl Visit for EventFormatter {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        // Writing to a string cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.formatted_fields, " {name}={value:?}"),
        };
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }
}

/// A `tracing` layer that copies log events into the in-memory buffer.
pub(super) struct LogBufferLayer(pub(super) Arc<LogEventBuffer>);

impl<S: Subscriber> Layer<S> for LogBufferLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut line = EventFormatter::default();
        event.record(&mut line);
        let text = (line.message + &line.formatted_fields).chars().take(EVENT_TEXT_CHARACTERS_MAX).collect();
        self.0.push_event(event.metadata().level().as_str(), text);
    }
}
