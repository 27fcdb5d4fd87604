//! The sink for destinations that cannot store a cursor.

use async_trait::async_trait;
use sojourn_client::{WatchCursor, WatchEntry};

use crate::cursor_file::CursorFile;
use crate::error::ForwardError;
use crate::sink::{Batch, FeedMode, Sink};

/// A destination that only accepts events.
#[async_trait]
pub(crate) trait Publisher: Send {
    const FEED_MODE: FeedMode;

    /// Checks at startup that the destination accepts writes.
    async fn check(&mut self) -> Result<(), ForwardError>;

    /// Sends the events, and reconnects first if necessary. A retry omits those that were acknowledged.
    async fn publish(&mut self, events: Vec<PendingEvent<'_>>) -> Result<(), ForwardError>;
}

pub(crate) struct PendingEvent<'a> {
    pub(crate) entry: &'a WatchEntry,
    is_acknowledged: &'a mut bool,
}

impl PendingEvent<'_> {
    pub(crate) fn acknowledge(self) {
        *self.is_acknowledged = true;
    }
}

pub(crate) struct PublisherSink<P> {
    publisher: P,
    cursor_file: CursorFile,
    is_checked: bool,
    /// One flag for each entry of the batch in progress. Nobody else changes the cursor, so the loop retries that
    /// batch until it succeeds.
    acknowledged: Vec<bool>,
}

impl<P> PublisherSink<P> {
    pub(crate) fn new(publisher: P, cursor_file: CursorFile) -> Self {
        Self { publisher, cursor_file, is_checked: false, acknowledged: Vec::new() }
    }
}

#[async_trait]
impl<P: Publisher> Sink for PublisherSink<P> {
    fn feed_mode(&self) -> FeedMode {
        P::FEED_MODE
    }

    async fn connect(&mut self) -> Result<Option<WatchCursor>, ForwardError> {
        if !self.is_checked {
            self.publisher.check().await?;
            self.is_checked = true;
        }
        Ok(self.cursor_file.stored())
    }

    async fn deliver(&mut self, batch: &Batch) -> Result<(), ForwardError> {
        self.acknowledged.resize(batch.entries.len(), false);
        let pending: Vec<_> = std::iter::zip(&batch.entries, &mut self.acknowledged)
            .filter(|(_, is_acknowledged)| !**is_acknowledged)
            .map(|(entry, is_acknowledged)| PendingEvent { entry, is_acknowledged })
            .collect();
        if !pending.is_empty() {
            self.publisher.publish(pending).await?;
        }
        self.cursor_file.save(&batch.cursor).await?;
        self.acknowledged.clear();
        Ok(())
    }

    fn partly_delivered_count(&self) -> usize {
        self.acknowledged.iter().filter(|is_acknowledged| **is_acknowledged).count()
    }
}
