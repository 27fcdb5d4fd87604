//! Reading: records, what a partition holds as a whole, and the log.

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
