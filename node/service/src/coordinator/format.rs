//! Holds back the features of data format 10 during a rolling upgrade.

use sojourn_base::status::{Failure, Reason};

use super::RequestCoordinator;

impl RequestCoordinator {
    /// Returns whether a request may use data format 10. If so, the cluster soon stops accepting older nodes.
    pub(crate) fn select_format_10(&self) -> bool {
        self.format_10.try_use()
    }

    /// Like [`Self::select_format_10`], for a `feature` that has no alternative in older formats.
    pub(crate) fn require_format_10(&self, feature: &str) -> Result<(), Failure> {
        if self.select_format_10() {
            return Ok(());
        }
        Err(Failure::new(
            Reason::UnsupportedRequest,
            format!("{feature} needs data format 10; upgrade all nodes first"),
        ))
    }
}
