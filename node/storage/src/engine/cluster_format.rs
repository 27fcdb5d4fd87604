//! The data format that the cluster writes. Every layer asks the engine before it uses the newest one.

use std::sync::atomic::Ordering;

use super::Engine;

impl Engine {
    /// Unstable. Returns whether this node may store and send what the previous release cannot read. Other nodes may
    /// learn that slightly earlier, so readers must not depend on it.
    #[doc(hidden)]
    #[must_use]
    pub fn is_upgrade_finalized(&self) -> bool {
        self.shared.is_upgrade_finalized.load(Ordering::Acquire)
    }

    /// Unstable. Reports that no member can roll back any longer.
    #[doc(hidden)]
    pub fn mark_upgrade_finalized(&self) {
        self.shared.is_upgrade_finalized.store(true, Ordering::Release);
    }
}
