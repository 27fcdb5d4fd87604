//! Transfers the records of a partition: to a new replica, to one that is further behind than any log reaches, or where
//! digests differ.
//!
//! A receiver that has records first sends a sketch of them, and then gets only those that differ (`sketch`).

mod incoming;
mod outgoing;
mod sketch;
mod stream;
#[cfg(test)]
mod tests;

pub use incoming::TransferIn;
pub use outgoing::TransferOut;

/// Records read from the engine at once while a sketch is built.
const SKETCH_SCAN_ITEMS: usize = 256;

/// Why the sender ends a transfer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// The receiver has broken the protocol.
    #[error("the reconciliation symbols are malformed or were not requested")]
    Symbols,
}
