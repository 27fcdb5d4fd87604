//! The errors that engine operations return.

use sojourn_model::step::SessionCommandError;

use crate::store::StoreError;

/// An error from an engine operation. The operation changed nothing, unless the variant's description says
/// otherwise.
#[derive(Debug, Clone, thiserror::Error)]
pub enum EngineError {
    /// The command was rejected, because it is invalid or does not apply to the session's current state.
    #[error(transparent)]
    Refused(#[from] SessionCommandError),
    /// The store returned an error during this operation.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// This node is not accepting writes. Nothing was changed.
    #[error("not ready: {detail}")]
    NotReady {
        /// The reason why the node is not ready.
        detail: String,
    },
    /// The write was applied in memory and may have reached peers, but the requested sync failed. The write
    /// may or may not survive.
    #[error("the write was applied but not synced to disk: {detail}")]
    Unsynced {
        /// The reason why the sync failed.
        detail: String,
    },
}

impl EngineError {
    /// Creates the error for an argument or setting that is out of range.
    pub(super) fn invalid_argument(field: &'static str, detail: impl Into<String>) -> Self {
        Self::Refused(SessionCommandError::InvalidArgument { field, detail: detail.into() })
    }

    pub(super) fn not_ready(detail: impl Into<String>) -> Self {
        Self::NotReady { detail: detail.into() }
    }
}

/// The error returned when this replica has not yet received all writes in a causal token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this replica has not yet received the writes in the causal token")]
pub struct ReplicaBehindCausalToken;
