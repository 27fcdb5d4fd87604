//! The engine's read path: records, partition summaries and log entries.

mod cache;
mod causal_wait;
mod entries;
mod prefetch;
mod record;
mod retries;
mod scan;
mod session_history;
mod summary;

pub use entries::{LogPage, LogRange};
pub use prefetch::PREFETCH_BATCH_SIZE;
pub use record::Record;
