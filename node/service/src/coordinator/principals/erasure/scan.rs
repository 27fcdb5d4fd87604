//! Iterates over a partition in the background.

use std::time::Duration;

use bytes::Bytes;
use sojourn_base::status::Failure;
use sojourn_model::session::{Key, Partition};

use crate::coordinator::RequestCoordinator;

const RECORDS_PER_PAGE: usize = 256;
const PAGE_PAUSE: Duration = Duration::from_millis(10);

/// Reads a partition's records at a limited rate.
pub(super) struct RecordScan<'a> {
    coordinator: &'a RequestCoordinator,
    partition: Partition,
    page: std::vec::IntoIter<(Key, Bytes)>,
    after: Option<Key>,
    has_more_pages: bool,
}

impl<'a> RecordScan<'a> {
    pub(super) fn new(coordinator: &'a RequestCoordinator, partition: Partition) -> Self {
        Self { coordinator, partition, page: Vec::new().into_iter(), after: None, has_more_pages: true }
    }

    pub(super) async fn next(&mut self) -> Result<Option<(Key, Bytes)>, Failure> {
        if self.page.as_slice().is_empty() && self.has_more_pages {
            let engine = &self.coordinator.engine;
            let page = engine.scan(self.partition, self.after, RECORDS_PER_PAGE).await?;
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
