//! The engine's read path: records, partition summaries and log entries.

mod cache;
mod entries;
mod journal;
mod prefetch;
mod record;
mod scan;
mod summary;
mod wait;

pub use entries::{LogPage, LogRange};
pub use prefetch::PREFETCH_CALLS;
pub use record::Record;
