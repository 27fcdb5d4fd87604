//! Suspends all tasks of a simulated host, as `SIGSTOP` does to a process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use parking_lot::Mutex;

/// Tracks whether a host is frozen, and which of its tasks to wake when it resumes.
#[derive(Default)]
pub(crate) struct Freezer {
    frozen: AtomicBool,
    waiting: Mutex<Vec<Waker>>,
    held: AtomicBool,
}

impl Freezer {
    /// Freezes or resumes all tasks of the host.
    pub(crate) fn set(&self, frozen: bool) {
        self.frozen.store(frozen, Ordering::Relaxed);
        if frozen {
            self.held.store(false, Ordering::Relaxed);
            return;
        }
        for waiting in self.waiting.lock().drain(..) {
            waiting.wake();
        }
    }

    /// Returns whether any task tried to run since the host was last frozen.
    pub(crate) fn held_something(&self) -> bool {
        self.held.load(Ordering::Relaxed)
    }

    /// Returns whether the host is frozen. If it is, `task` is woken when the host resumes.
    pub(super) fn holds(&self, task: &Waker) -> bool {
        let frozen = self.frozen.load(Ordering::Relaxed);
        if frozen {
            self.held.store(true, Ordering::Relaxed);
            self.waiting.lock().push(task.clone());
        }
        frozen
    }
}
