//! Selects the data format of new writes, which is the previous one during a rolling upgrade.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use sojourn_model::step::WriteFormat;

use crate::engine::Engine;

/// Unstable. Whether writes may use a new data format, and whether any has.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct FormatSwitch {
    is_held_back: AtomicBool,
    was_used: AtomicBool,
}

impl FormatSwitch {
    /// Sets whether every node of the cluster supports the format.
    pub fn set_supported(&self, is_supported: bool) {
        self.is_held_back.store(!is_supported, SeqCst);
    }

    /// Returns whether no node that lacks the format is left.
    pub fn is_supported(&self) -> bool {
        !self.is_held_back.load(SeqCst) || self.was_used()
    }

    /// Returns whether a write may use the format. Once one has, that stays so.
    pub fn try_use(&self) -> bool {
        let is_supported = self.is_supported();
        if is_supported {
            self.was_used.store(true, SeqCst);
        }
        is_supported
    }

    /// Like [`Self::try_use`], for the engine's switch to format 8.
    pub fn select(&self) -> WriteFormat {
        if self.try_use() { WriteFormat::V8 } else { WriteFormat::V7 }
    }

    /// Returns whether a write has selected the format since this node started.
    pub fn was_used(&self) -> bool {
        self.was_used.load(SeqCst)
    }
}

impl Engine {
    /// Returns the switch to data format 8.
    #[doc(hidden)]
    pub fn format_switch(&self) -> &FormatSwitch {
        &self.shared.format_switch
    }

    /// Unstable. Returns the switch to data format 12.
    #[doc(hidden)]
    pub fn format_12(&self) -> &FormatSwitch {
        &self.shared.format_12
    }
}
