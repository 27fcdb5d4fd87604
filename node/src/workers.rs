//! Detects a background worker that has panicked or returned, so that the node stops reporting ready.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use sojourn_base::env::{Environment, Spawn};
use tokio_util::sync::CancellationToken;

/// Returns an environment for one node, whose spawner implements [`Spawn::failed_worker`].
pub(crate) fn supervise_workers(env: Environment) -> Environment {
    Environment { spawn: Arc::new(WorkerSupervisor { inner: env.spawn, failed: Arc::default() }), ..env }
}

struct WorkerSupervisor {
    inner: Arc<dyn Spawn>,
    failed: Arc<OnceLock<&'static str>>,
}

impl Spawn for WorkerSupervisor {
    fn spawn(&self, name: &'static str, task: BoxFuture<'static, ()>) {
        self.inner.spawn(name, task);
    }

    fn spawn_worker(&self, name: &'static str, stop: CancellationToken, task: BoxFuture<'static, ()>) {
        let guard = ExitGuard { name, stop, failed: self.failed.clone() };
        let supervised = async move {
            task.await;
            drop(guard);
        };
        self.inner.spawn(name, Box::pin(supervised));
    }

    fn failed_worker(&self) -> Option<&'static str> {
        self.failed.get().copied()
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.inner.blocking(work);
    }

    fn run_cpu_bound(&self, work: &mut dyn FnMut()) {
        self.inner.run_cpu_bound(work);
    }

    fn busy_time(&self) -> Duration {
        self.inner.busy_time()
    }
}

/// Records the end of a worker when it is dropped. Unlike catching the panic, this leaves it visible to the
/// simulator.
struct ExitGuard {
    name: &'static str,
    stop: CancellationToken,
    failed: Arc<OnceLock<&'static str>>,
}

impl Drop for ExitGuard {
    fn drop(&mut self) {
        if !self.stop.is_cancelled() {
            self.failed.get_or_init(|| self.name);
        }
    }
}
