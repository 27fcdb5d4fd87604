//! Suspends all tasks of a simulated host, as `SIGSTOP` does to a process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use parking_lot::Mutex;

/// Tracks whether a host's tasks are suspended (frozen), and which tasks to wake when the host resumes.
#[derive(Default)]
pub(crate) struct HostFreezer {
    is_frozen: AtomicBool,
    frozen_task_wakers: Mutex<Vec<Waker>>,
    was_any_task_blocked: AtomicBool,
}

impl HostFreezer {
    /// Freezes or resumes all tasks of the host.
    pub(crate) fn set_frozen(&self, frozen: bool) {
        self.is_frozen.store(frozen, Ordering::Relaxed);
        if frozen {
            self.was_any_task_blocked.store(false, Ordering::Relaxed);
            return;
        }
        for waker in self.frozen_task_wakers.lock().drain(..) {
            waker.wake();
        }
    }

    /// Returns whether any task tried to run, and had to wait, during the host's current or most recent
    /// freeze.
    pub(crate) fn was_any_task_blocked(&self) -> bool {
        self.was_any_task_blocked.load(Ordering::Relaxed)
    }

    /// Returns whether the host is frozen. If it is, `task` is woken when the host resumes.
    pub(super) fn park_if_frozen(&self, task: &Waker) -> bool {
        let frozen = self.is_frozen.load(Ordering::Relaxed);
        if frozen {
            self.was_any_task_blocked.store(true, Ordering::Relaxed);
            self.frozen_task_wakers.lock().push(task.clone());
        }
        frozen
    }
}
