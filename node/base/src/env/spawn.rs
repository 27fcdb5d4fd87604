//! The task spawning abstraction, and its tokio implementation.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use futures::FutureExt;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

/// Spawns tasks and blocking work. The simulator has its own implementation, which runs each task on its
/// node's simulated host.
pub trait Spawn: Send + Sync + 'static {
    /// Runs `task` in the background until it completes or the runtime shuts down.
    fn spawn(&self, name: &'static str, task: Pin<Box<dyn Future<Output = ()> + Send>>);

    /// Unstable. Runs a task that the node cannot work without. The task must not end until `_stop` has been
    /// canceled. A spawner that supervises its workers reports an earlier end in [`Self::failed_worker`].
    #[doc(hidden)]
    fn spawn_worker(
        &self,
        name: &'static str,
        _stop: CancellationToken,
        task: Pin<Box<dyn Future<Output = ()> + Send>>,
    ) {
        self.spawn(name, task);
    }

    /// Unstable. Returns the name of the first worker that panicked or returned early.
    #[doc(hidden)]
    fn failed_worker(&self) -> Option<&'static str> {
        None
    }

    /// Runs blocking work, such as disk I/O, without stalling other tasks.
    fn blocking(&self, work: Box<dyn FnOnce() + Send>);

    /// Runs a CPU-intensive computation on the current thread. The thread's other async tasks first move to
    /// other threads, so that they are not blocked. In a simulation, time does not advance during the
    /// computation.
    fn run_cpu_bound(&self, work: &mut dyn FnMut()) {
        work();
    }

    /// Unstable. Returns for how long the average thread for async tasks has had work. It is zero in a simulation.
    #[doc(hidden)]
    fn busy_time(&self) -> Duration {
        Duration::ZERO
    }
}

impl dyn Spawn {
    /// Unstable. Runs an endless `task` as a [worker](Spawn::spawn_worker), and drops it when `stop` is canceled.
    #[doc(hidden)]
    pub fn spawn_worker_until(
        &self,
        name: &'static str,
        stop: &CancellationToken,
        task: impl Future + Send + 'static,
    ) {
        let task = stop.clone().run_until_cancelled_owned(task);
        self.spawn_worker(name, stop.clone(), Box::pin(task.map(drop)));
    }

    /// Runs blocking work and returns its result, or `None` if the runtime shuts down first. Once started,
    /// the work completes even if the returned future is dropped.
    pub async fn run_blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let (done, result) = oneshot::channel();
        self.blocking(Box::new(move || drop(done.send(work()))));
        result.await.ok()
    }
}

/// Spawns tasks on the current tokio runtime.
#[derive(Debug)]
pub struct TokioSpawn;

impl Spawn for TokioSpawn {
    #[allow(clippy::disallowed_methods, reason = "this is the seam")]
    fn spawn(&self, name: &'static str, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        tokio::spawn(async move {
            task.await;
            crate::trace!(task = name, "task ended");
        });
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        tokio::task::spawn_blocking(work);
    }

    fn run_cpu_bound(&self, work: &mut dyn FnMut()) {
        match Handle::current().runtime_flavor() {
            // `block_in_place` panics on a single-threaded runtime.
            RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
            _ => work(),
        }
    }

    fn busy_time(&self) -> Duration {
        let runtime = Handle::current();
        // A single-threaded runtime may have a virtual clock, but its metrics use the real one.
        if runtime.runtime_flavor() != RuntimeFlavor::MultiThread {
            return Duration::ZERO;
        }
        let metrics = runtime.metrics();
        let total: Duration =
            (0..metrics.num_workers()).map(|it| metrics.worker_total_busy_duration(it)).sum();
        total.div_f64(metrics.num_workers() as f64)
    }
}
