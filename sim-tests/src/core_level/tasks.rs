//! The tasks of one node process. They are suspended while the node is paused, and aborted when it stops.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;
use sojourn_node::env::Spawn;
use tokio::task::AbortHandle;

use crate::env::DiskLatencyModel;

/// The number of task handles at which a `TaskGroup` starts to discard the handles of finished tasks.
const TASK_HANDLE_COUNT_BEFORE_CLEANUP: usize = 64;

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
        let disk = self.disk_latency.clone();
        self.spawn_task(Box::pin(async move {
            disk.delay_operation(delay).await;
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
