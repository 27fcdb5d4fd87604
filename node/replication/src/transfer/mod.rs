//! Transfers a partition's records between replicas. Transfers fill new replicas, repair replicas that are
//! too far behind to catch up from a log, and resolve digest mismatches.
//!
//! A receiver that already has records first sends a compact summary of them (see `sketch`), and then
//! receives only the records that differ.

mod incoming;
mod outgoing;
mod sketch;
mod stream;
#[cfg(test)]
mod tests;

pub use incoming::IncomingTransfer;
pub use outgoing::OutgoingTransfer;

/// The number of records read from the engine per scan while building a sketch, the compact summary that
/// replicas compare to find differing records.
const RECORDS_PER_RECONCILIATION_PAGE: usize = 256;

/// An error that makes the sender abort a transfer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// The receiver sent parts of its record summary (sketch symbols) that are malformed or were not
    /// requested.
    #[error("the reconciliation symbols are malformed or were not requested")]
    InvalidSketchSymbols,
}
