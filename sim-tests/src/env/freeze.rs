//! Suspends all tasks of a simulated host, as `SIGSTOP` does to a process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use parking_lot::Mutex;

/// Tracks whether a host's tasks are suspended (frozen), and which tasks to wake when the host resumes.
#[derive(Default)]
pub(crate) struct Freezer {
    is_frozen: AtomicBool,
    wakers: Mutex<Vec<Waker>>,
    has_blocked_task: AtomicBool,
}

impl Freezer {
    /// Freezes or resumes all tasks of the host.
    pub(crate) fn set_frozen(&self, frozen: bool) {
        self.is_frozen.store(frozen, Ordering::Relaxed);
        if frozen {
            self.has_blocked_task.store(false, Ordering::Relaxed);
            return;
        }
        for waker in self.wakers.lock().drain(..) {
            waker.wake();
        }
    }

    /// Returns whether any task tried to run since the host was last frozen.
    pub(crate) fn has_blocked_task(&self) -> bool {
        self.has_blocked_task.load(Ordering::Relaxed)
    }

    /// Returns whether the host is frozen. If it is, `task` is woken when the host resumes.
    pub(super) fn park_if_frozen(&self, task: &Waker) -> bool {
        let frozen = self.is_frozen.load(Ordering::Relaxed);
        if frozen {
            self.has_blocked_task.store(true, Ordering::Relaxed);
            self.wakers.lock().push(task.clone());
        }
        frozen
    }
}
