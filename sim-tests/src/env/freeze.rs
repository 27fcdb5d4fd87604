//! Suspends all tasks of a simulated host, as `SIGSTOP` does to a process.

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use parking_lot::Mutex;

/// Tracks whether a host's tasks are suspended (frozen), and which tasks to wake when the host resumes.
#[derive(Default)]
pub(crate) struct HostFreezer {
    is_frozen: AtomicBool,
    frozen_task_wakers: Mutex<Vec<Waker>>,
    did_any_task_wait_on_freeze: AtomicBool,
}

impl HostFreezer {
    /// Freezes or resumes all tasks of the host.
    pub(crate) fn set_frozen(&self, frozen: bool) {
        self.is_frozen.store(frozen, Ordering::Relaxed);
        if frozen {
            self.did_any_task_wait_on_freeze.store(false, Ordering::Relaxed);
            return;
        }
        for waker in self.frozen_task_wakers.lock().drain(..) {
            waker.wake();
        }
    }

    /// Returns whether any task tried to run, and had to wait, during the host's current or most recent
    /// freeze.
    pub(crate) fn did_any_task_wait_on_freeze(&self) -> bool {
        self.did_any_task_wait_on_freeze.load(Ordering::Relaxed)
    }

    /// Returns whether the host is frozen. If it is, `task` is woken when the host resumes.
    pub(super) fn park_if_frozen(&self, task: &Waker) -> bool {
        let frozen = self.is_frozen.load(Ordering::Relaxed);
        if frozen {
            self.did_any_task_wait_on_freeze.store(true, Ordering::Relaxed);
            self.frozen_task_wakers.lock().push(task.clone());
        }
        frozen
    }
}
