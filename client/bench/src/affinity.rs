//! CPU affinity for the processes that a benchmark starts. It has an effect only on Linux.

#[cfg(target_os = "linux")]
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use sojourn_toolkit::error::CliError;

/// A subset of the CPU cores that this process is allowed to use.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum CpuCoreSelection {
    FirstOnly,
    /// All cores except the first, or the only core on a single-core machine.
    AllButFirst,
}

/// Runs `work`, and pins the child processes that it starts to `cores`.
///
/// This sets the CPU affinity of the current thread, which child processes inherit. `work` never moves to
/// another thread, because the benchmark runs directly on the main thread instead of in a spawned task.
#[cfg(target_os = "linux")]
pub(super) async fn run_pinned_to_cores<T>(
    cores: CpuCoreSelection,
    work: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    let failed = |error| CliError::from_io_error("cannot set the CPU affinity", std::io::Error::from(error));
    let allowed = sched_getaffinity(None).map_err(failed)?;
    let mut chosen = allowed;
    for (index, core) in (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)).enumerate() {
        if (index == 0) != (cores == CpuCoreSelection::FirstOnly) && allowed.count() > 1 {
            chosen.unset(core);
        }
    }
    sched_setaffinity(None, &chosen).map_err(failed)?;
    let result = work.await;
    sched_setaffinity(None, &allowed).map_err(failed)?;
    result
}

#[cfg(not(target_os = "linux"))]
pub(super) async fn run_pinned_to_cores<T>(
    _: CpuCoreSelection,
    work: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    work.await
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn pins_only_processes_spawned_by_the_given_future() {
        let cores = async || {
            let mut child =
                std::process::Command::new("cat").stdin(std::process::Stdio::piped()).spawn().unwrap();
            let cores = sched_getaffinity(Some(rustix::thread::Pid::from_child(&child))).unwrap();
            child.wait().unwrap();
            Ok(cores)
        };
        let all = cores().await.unwrap();
        let first = run_pinned_to_cores(CpuCoreSelection::FirstOnly, cores()).await.unwrap();
        let others = run_pinned_to_cores(CpuCoreSelection::AllButFirst, cores()).await.unwrap();
        assert_eq!((first.count(), others.count()), (1, all.count().max(2) - 1));
        assert_eq!(first == others, all.count() == 1);
        assert_eq!(cores().await.unwrap(), all);
    }
}
