//! Runs many seeds in parallel on a pool of threads.

mod progress;
mod stats;
mod summary;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::Duration;

pub(crate) use self::progress::ProgressDisplay;
pub(crate) use self::stats::BatchStats;

/// How long to wait for a worker's result before emitting `BatchEvent::ProgressTimerElapsed`, so that the
/// caller can refresh its progress display.
const PROGRESS_REFRESH_INTERVAL: Duration = Duration::from_millis(200);

/// A notification from the worker pool to the calling thread.
pub(crate) enum BatchEvent<T> {
    /// A worker finished one job. Contains the job's number, such as a seed, and its result.
    JobFinished(u64, T),
    /// No job finished during the last `PROGRESS_REFRESH_INTERVAL`. The caller can use this event to refresh
    /// its progress display.
    ProgressTimerElapsed,
}

/// Calls `work` once for each number in `range`, using `thread_count` worker threads. Passes the results to
/// `on_event` on the calling thread, in order of completion.
///
/// Once `on_event` returns false, the workers finish their current jobs and start no new ones.
pub(crate) fn run_in_parallel<T: Send>(
    range: Range<u64>,
    thread_count: usize,
    work: impl Fn(u64) -> T + Sync,
    mut on_event: impl FnMut(BatchEvent<T>) -> bool,
) {
    let next = AtomicU64::new(range.start);
    let stop = AtomicBool::new(false);
    let (sender, receiver) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..thread_count {
            let sender = sender.clone();
            let work = &work;
            let next = &next;
            let stop = &stop;
            scope.spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= range.end || sender.send((number, work(number))).is_err() {
                        break;
                    }
                }
            });
        }
        // Only the workers' senders remain, so the channel disconnects when the last worker exits.
        drop(sender);
        loop {
            let event = match receiver.recv_timeout(PROGRESS_REFRESH_INTERVAL) {
                Ok((number, result)) => BatchEvent::JobFinished(number, result),
                Err(mpsc::RecvTimeoutError::Timeout) => BatchEvent::ProgressTimerElapsed,
                Err(mpsc::RecvTimeoutError::Disconnected) => break,
            };
            if !on_event(event) {
                // Keep receiving: the results of work that is already in progress are still reported.
                stop.store(true, Ordering::Relaxed);
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processes_each_number_once() {
        let mut done = Vec::new();
        run_in_parallel(
            10..110,
            3,
            |number| number * 2,
            |event| {
                if let BatchEvent::JobFinished(number, twice) = event {
                    assert_eq!(twice, number * 2);
                    done.push(number);
                }
                true
            },
        );
        done.sort_unstable();
        assert_eq!(done, (10..110).collect::<Vec<_>>());
    }

    #[test]
    fn stops_when_callback_returns_false() {
        let mut done = 0;
        run_in_parallel(
            0..u64::MAX,
            2,
            |number| number,
            |_| {
                done += 1;
                false
            },
        );
        assert!(done < 1_000_000);
    }
}
