//! The newest lines of the log, for those who look at a node from outside.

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

/// As many are kept.
const EVENTS_MAX: usize = 200;

/// A longer text is cut.
const TEXT_CHARACTERS_MAX: usize = 1_000;

/// One line of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LogEvent {
    /// Grows by one with each.
    pub number: u64,
    /// When, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// `ERROR`, `WARN` or `INFO`.
    pub level: &'static str,
    /// The message and its fields.
    pub text: String,
}

/// The newest events.
pub struct LogEvents {
    clock: Arc<dyn Clock>,
    kept: Mutex<(u64, VecDeque<LogEvent>)>,
}

impl LogEvents {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, kept: Mutex::default() }
    }

    /// Those after a number, the oldest first.
    #[must_use]
    pub fn after(&self, number: u64) -> Vec<LogEvent> {
        self.kept.lock().1.iter().filter(|event| event.number > number).cloned().collect()
    }

    fn add(&self, level: &'static str, text: String) {
        let at_ms = self.clock.wall_ms();
        let mut kept = self.kept.lock();
        let (last, events) = &mut *kept;
        *last += 1;
        if events.len() == EVENTS_MAX {
            events.pop_front();
        }
        events.push_back(LogEvent { number: *last, at_ms, level, text });
    }
}

/// Writes events down as a line of text.
#[derive(Default)]
struct Line {
    message: String,
    fields: String,
}

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        // Writing to a string cannot fail.
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }
}

/// Keeps what is logged.
pub(super) struct Recorder(pub(super) Arc<LogEvents>);

impl<S: Subscriber> Layer<S> for Recorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut line = Line::default();
        event.record(&mut line);
        let text = (line.message + &line.fields).chars().take(TEXT_CHARACTERS_MAX).collect();
        self.0.add(event.metadata().level().as_str(), text);
    }
}
