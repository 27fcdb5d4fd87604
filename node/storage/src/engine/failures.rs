//! Converts storage errors to the failures that clients receive.

use sojourn_base::status::{Failure, Reason};

use super::{ClockError, EngineError};
use crate::store::StoreError;

impl From<EngineError> for Failure {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::Refused(rejection) => rejection.into(),
            EngineError::Store(error) => error.into(),
            EngineError::NotReady { detail } => {
                Self::new(Reason::NotReady, format!("this node is not accepting writes: {detail}"))
            }
            EngineError::Unsynced { detail } => {
                sojourn_base::error!(%detail, "cannot sync a write to disk");
                Self::new(Reason::StoreFailed, "the write was applied but could not be synced to disk")
            }
        }
    }
}

impl From<ClockError> for Failure {
    fn from(error: ClockError) -> Self {
        let failure = Self::new(Reason::NotReady, error.to_string());
        match error {
            ClockError::Off { offset_ms, offset_max_ms } => failure
                .with_metadata("clock_offset_ms", offset_ms)
                .with_metadata("clock_offset_max_ms", offset_max_ms),
            ClockError::Waiting => failure,
        }
    }
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        // The details are for the operator, so they go to the log and not into the response.
        sojourn_base::error!(%error, "a request failed because of a storage error");
        Self::new(Reason::StoreFailed, "this node's disk failed; a write may have been applied")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_that_may_be_kept_is_not_told_as_one_to_make_elsewhere() {
        let unsynced = EngineError::Unsynced { detail: "a disk failed".into() };
        let error = Failure::from(unsynced).into_error();
        assert_eq!((error.reason.as_str(), error.retry_after_ms), ("STORE_FAILED", 0));
        let refused = EngineError::NotReady { detail: "a disk failed".into() };
        assert_eq!(Failure::from(refused).into_error().reason, "NOT_READY");
    }
}
