//! Tracks whether the node is ready to serve requests.

use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;

/// A shared flag that says whether the node is ready to serve requests. It is initially false.
#[derive(Debug)]
pub struct Readiness {
    // Every request reads the atomic, which is cheap. The watch channel is for tasks that wait for a change.
    is_ready: AtomicBool,
    change_sender: watch::Sender<bool>,
}

impl Default for Readiness {
    fn default() -> Self {
        Self { is_ready: AtomicBool::new(false), change_sender: watch::Sender::new(false) }
    }
}

impl Readiness {
    /// Sets the readiness, and notifies watchers if it has changed.
    pub fn set(&self, ready: bool) {
        self.is_ready.store(ready, Ordering::Relaxed);
        self.change_sender.send_if_modified(|last| std::mem::replace(last, ready) != ready);
    }

    /// Returns whether the node is ready to serve requests.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.is_ready.load(Ordering::Relaxed)
    }

    /// Returns a receiver that is notified whenever the readiness changes.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<bool> {
        self.change_sender.subscribe()
    }
}
