//! The errors that store operations return.

/// An error from a store operation.
#[derive(Debug, Clone, thiserror::Error)]
pub enum StoreError {
    /// An I/O operation failed.
    #[error("disk error while {doing}: {detail}")]
    Io {
        /// The operation that failed, such as "reading" or "syncing".
        doing: &'static str,
        /// The operating system's error message.
        detail: String,
    },
    /// Stored data failed an integrity check.
    #[error("corrupt data in {place}: {detail}")]
    Corrupt {
        /// A description of where the corrupt data is, such as "log block 7".
        place: String,
        /// A description of the check that failed.
        detail: String,
    },
    /// The data directory cannot be used. For example, it belongs to another node or cluster, was written by
    /// a newer release, or is locked by another process.
    #[error("cannot use this data directory: {detail}")]
    Unusable {
        /// The reason why the directory cannot be used.
        detail: String,
    },
}

impl StoreError {
    /// Returns whether this error means that the disk has failed, so that further writes cannot be trusted.
    /// This is true for every error except `Corrupt`, which affects only the value that was read.
    #[must_use]
    pub fn is_disk_failure(&self) -> bool {
        !matches!(self, Self::Corrupt { .. })
    }
}
