//! Names the tasks that keep a worker thread from running others, if this module logs at debug level when they start.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use rustix::time::{ClockId, clock_gettime};
use sojourn_base::env::{Environment, Spawn};

const LOGGED_CPU_TIME_MIN: Duration = Duration::from_millis(2);

pub(crate) fn log_long_polls(env: Environment) -> Environment {
    Environment { spawn: Arc::new(PollTimer(env.spawn)), ..env }
}

struct PollTimer(Arc<dyn Spawn>);

impl Spawn for PollTimer {
    fn spawn(&self, name: &'static str, mut task: BoxFuture<'static, ()>) {
        // Reading this clock takes a system call.
        if !tracing::enabled!(tracing::Level::DEBUG) {
            return self.0.spawn(name, task);
        }
        let timed = poll_fn(move |cx| {
            let before = thread_cpu_time();
            let outcome = task.as_mut().poll(cx);
            let used = thread_cpu_time().saturating_sub(before);
            if used >= LOGGED_CPU_TIME_MIN {
                tracing::debug!(task = name, cpu_us = used.as_micros(), "a task ran without yielding");
            }
            outcome
        });
        self.0.spawn(name, Box::pin(timed));
    }

    fn blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.0.blocking(work);
    }

    fn run_cpu_bound(&self, work: &mut dyn FnMut()) {
        self.0.run_cpu_bound(work);
    }

    fn busy_time(&self) -> Duration {
        self.0.busy_time()
    }
}

fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}
