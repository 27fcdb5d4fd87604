//! Runs a benchmark on a single-threaded runtime.

use sojourn_toolkit::error::CliError;

/// Runs `work` and the tasks that it spawns on the current thread, or stops early on Ctrl-C.
///
/// On the CLI's multi-threaded runtime, a worker thread would poll the sockets and then wake this thread.
/// That handoff would add to every measured latency, and take CPU time from the servers.
pub(crate) async fn run<T>(work: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
    let outcome = tokio::task::block_in_place(|| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| CliError::from_io_error("cannot start the runtime", error))?;
        runtime.block_on(until_interrupted(work))
    });
    // Let the caller see a Ctrl-C before it starts the next benchmark.
    tokio::task::yield_now().await;
    outcome
}

/// Runs `work`, or stops early on Ctrl-C.
pub(crate) async fn until_interrupted<T>(
    work: impl Future<Output = Result<T, CliError>>,
) -> Result<T, CliError> {
    tokio::select! {
        // The signal handler must be installed before `work` first blocks the thread.
        biased;
        _ = tokio::signal::ctrl_c() => Err(CliError::Other("interrupted".into())),
        outcome = work => outcome,
    }
}
