//! Sends signals to the processes that a test has started.

use rustix::process::{Pid, Signal, kill_process};

/// Sends `signal`. `STOP` also waits for its effect, because on a busy machine the other threads keep serving
/// requests until the signaled one is scheduled.
pub(crate) fn send_signal(pid: u32, signal: Signal) {
    kill_process(Pid::from_raw(pid.try_into().unwrap()).unwrap(), signal).unwrap();
    let is_running = |thread: std::fs::DirEntry| {
        std::fs::read_to_string(thread.path().join("stat"))
            .is_ok_and(|stat| !stat.contains(") T ") && !stat.contains(") Z "))
    };
    while signal == Signal::STOP
        && std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten().any(is_running)
    {
        std::thread::yield_now();
    }
}
