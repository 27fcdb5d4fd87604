//! The tasks of one node process. They are suspended while the node is paused, and aborted when it stops.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_node::env::{Rng, SeedableRng, Spawn, StdRng};
use tokio::task::AbortHandle;

use crate::internal::plan::LatencyRange;

/// The number of task handles at which a `TaskGroup` starts to discard the handles of finished tasks.
const TASK_HANDLE_COUNT_BEFORE_CLEANUP: usize = 64;

/// The latency model of a node's disk.
pub(super) struct DiskLatencyModel {
    base_latency: LatencyRange,
    extra_latency_ms: AtomicU64,
    was_any_operation_delayed: AtomicBool,
    rng: Mutex<StdRng>,
}

impl DiskLatencyModel {
    pub(super) fn new(base_latency: LatencyRange, seed: u64) -> Self {
        let extra_latency_ms = AtomicU64::new(0);
        let was_any_operation_delayed = AtomicBool::new(false);
        Self {
            base_latency,
            extra_latency_ms,
            was_any_operation_delayed,
            rng: Mutex::new(StdRng::seed_from_u64(seed)),
        }
    }

    /// Adds `extra_ms` milliseconds to every later disk operation.
    pub(super) fn set_extra_latency_ms(&self, extra_ms: u64) {
        self.extra_latency_ms.store(extra_ms, Ordering::Relaxed);
        self.was_any_operation_delayed.store(false, Ordering::Relaxed);
    }

    /// Returns whether any disk operation was delayed since the extra latency was set.
    pub(super) fn was_any_operation_delayed(&self) -> bool {
        self.was_any_operation_delayed.load(Ordering::Relaxed)
    }

    fn sample_latency(&self) -> Duration {
        let us =
            self.rng.lock().random_range(self.base_latency.latency_us_min..=self.base_latency.latency_us_max);
        let extra_ms = self.extra_latency_ms.load(Ordering::Relaxed);
        if extra_ms > 0 {
            self.was_any_operation_delayed.store(true, Ordering::Relaxed);
        }
        Duration::from_micros(us) + Duration::from_millis(extra_ms)
    }
}

#[derive(Default)]
struct TaskGroupState {
    is_paused: AtomicBool,
    is_killed: AtomicBool,
    paused_task_wakers: Mutex<Vec<Waker>>,
    abort_handles: Mutex<Vec<AbortHandle>>,
}

/// Spawns the tasks of one node process, and pauses or kills them together.
#[derive(Clone)]
pub(super) struct TaskGroup {
    state: Arc<TaskGroupState>,
    disk_latency: Arc<DiskLatencyModel>,
}

impl TaskGroup {
    pub(super) fn new(disk_latency: Arc<DiskLatencyModel>) -> Self {
        Self { state: Arc::default(), disk_latency }
    }

    /// Suspends all tasks until [`Self::resume`].
    pub(super) fn pause(&self) {
        self.state.is_paused.store(true, Ordering::Relaxed);
    }

    pub(super) fn resume(&self) {
        self.state.is_paused.store(false, Ordering::Relaxed);
        self.state.paused_task_wakers.lock().drain(..).for_each(Waker::wake);
    }

    /// Aborts all tasks, and prevents new ones from starting.
    pub(super) fn kill(&self) {
        self.state.is_killed.store(true, Ordering::Relaxed);
        self.state.abort_handles.lock().drain(..).for_each(|handle| handle.abort());
    }

    #[allow(clippy::disallowed_methods, reason = "this is the seam")]
    pub(super) fn spawn_task(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        if self.state.is_killed.load(Ordering::Relaxed) {
            return;
        }
        let task = tokio::spawn(PausableTask { task: Some(task), group_state: self.state.clone() });
        let mut handles = self.state.abort_handles.lock();
        if handles.len() >= TASK_HANDLE_COUNT_BEFORE_CLEANUP {
            handles.retain(|handle| !handle.is_finished());
        }
        handles.push(task.abort_handle());
    }
}

impl Spawn for TaskGroup {
    fn spawn(&self, _name: &'static str, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        self.spawn_task(task);
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        let delay = self.disk_latency.sample_latency();
        self.spawn_task(Box::pin(async move {
            tokio::time::sleep(delay).await;
            work();
        }));
    }
}

/// A task that is suspended while its group is paused, and dropped when its group is killed.
struct PausableTask {
    task: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    group_state: Arc<TaskGroupState>,
}

impl Future for PausableTask {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.group_state.is_killed.load(Ordering::Relaxed) {
            self.task = None;
        } else if self.group_state.is_paused.load(Ordering::Relaxed) {
            self.group_state.paused_task_wakers.lock().push(context.waker().clone());
            return Poll::Pending;
        }
        self.task.as_mut().map_or(Poll::Ready(()), |task| task.as_mut().poll(context))
    }
}
