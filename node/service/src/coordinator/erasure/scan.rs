//! Iterates over a partition in the background.

use std::time::Duration;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::{Key, Partition};
use sojourn_storage::engine::Engine;

const RECORDS_PER_PAGE: usize = 256;
const PAGE_PAUSE: Duration = Duration::from_millis(10);

/// Reads a partition's records at a limited rate.
pub(super) struct RecordScan<'a> {
    engine: &'a Engine,
    partition: Partition,
    page: std::vec::IntoIter<(Key, Bytes)>,
    after: Option<Key>,
    has_more_pages: bool,
}

impl<'a> RecordScan<'a> {
    pub(super) fn new(engine: &'a Engine, partition: Partition) -> Self {
        Self { engine, partition, page: Vec::new().into_iter(), after: None, has_more_pages: true }
    }

    pub(super) async fn next(&mut self) -> Result<Option<(Key, Bytes)>, Failure> {
        if self.page.as_slice().is_empty() && self.has_more_pages {
            let page = self.engine.scan(self.partition, self.after, RECORDS_PER_PAGE).await?;
            if !page.is_empty() {
                tokio::time::sleep(PAGE_PAUSE * page.len() as u32 / RECORDS_PER_PAGE as u32).await;
            }
            self.has_more_pages = page.len() == RECORDS_PER_PAGE;
            self.after = page.last().map(|(key, _)| *key);
            self.page = page.into_iter();
        }
        Ok(self.page.next())
    }
}

/// The pause after each write, which limits their rate.
pub(super) const WRITE_PAUSE: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SweepKind {
    /// Writes that were concurrent with the erasures may still arrive.
    Provisional,
    Final,
}
