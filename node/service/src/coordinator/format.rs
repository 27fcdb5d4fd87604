//! Holds back the features of new data formats during a rolling upgrade.

use sojourn_base::status::{Failure, Reason};
use sojourn_storage::engine::FormatSwitch;

use super::RequestCoordinator;

impl RequestCoordinator {
    /// Returns whether a request may use data format 10. If so, the cluster soon stops accepting older nodes.
    pub(crate) fn select_format_10(&self) -> bool {
        self.format_10.try_use()
    }

    /// Like [`Self::select_format_10`], for a `feature` that has no alternative in older formats.
    pub(crate) fn require_format_10(&self, feature: &str) -> Result<(), Failure> {
        require_format(&self.format_10, 10, feature)
    }

    pub(crate) fn require_format_11(&self, feature: &str) -> Result<(), Failure> {
        require_format(&self.format_11, 11, feature)
    }

    pub(crate) fn require_format_12(&self, feature: &str) -> Result<(), Failure> {
        require_format(self.engine.format_12(), 12, feature)
    }
}

fn require_format(switch: &FormatSwitch, format: u32, feature: &str) -> Result<(), Failure> {
    if switch.try_use() {
        return Ok(());
    }
    Err(Failure::new(
        Reason::UnsupportedRequest,
        format!("{feature} needs data format {format}; upgrade all nodes first"),
    ))
}
