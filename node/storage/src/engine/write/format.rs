//! Selects the data format of new writes, which is the previous one during a rolling upgrade.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;

use sojourn_model::step::WriteFormat;

use crate::engine::Engine;

/// Whether writes may use data format 8, and whether any has.
#[derive(Debug, Default)]
pub struct FormatSwitch {
    is_held_back: AtomicBool,
    was_used: AtomicBool,
}

impl FormatSwitch {
    /// Sets whether every node of the cluster supports format 8.
    pub fn set_supported(&self, is_supported: bool) {
        self.is_held_back.store(!is_supported, SeqCst);
    }

    /// Returns whether no node of release 08c6f67b is left.
    pub fn is_supported(&self) -> bool {
        !self.is_held_back.load(SeqCst) || self.was_used()
    }

    /// Returns the format for a write that depends on it. Once that is format 8, it stays so.
    pub fn select(&self) -> WriteFormat {
        if !self.is_supported() {
            return WriteFormat::V7;
        }
        self.was_used.store(true, SeqCst);
        WriteFormat::V8
    }

    /// Returns whether a write has selected format 8 since this node started.
    pub fn was_used(&self) -> bool {
        self.was_used.load(SeqCst)
    }
}

impl Engine {
    /// Returns the switch between data formats.
    #[doc(hidden)]
    pub fn format_switch(&self) -> &FormatSwitch {
        &self.shared.format_switch
    }
}
