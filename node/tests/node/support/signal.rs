//! Sends signals to the processes that a test has started.

use std::fmt::Display;
use std::process::Command;

/// Sends the signal `name`, such as `TERM`. `STOP` also waits for its effect, because on a busy machine the other
/// threads keep serving requests until the signalled one is scheduled.
pub(crate) fn send_signal(pid: impl Display, name: &str) {
    assert!(Command::new("kill").args([format!("-{name}"), pid.to_string()]).status().unwrap().success());
    let is_running = |thread: std::fs::DirEntry| {
        std::fs::read_to_string(thread.path().join("stat"))
            .is_ok_and(|stat| !stat.contains(") T ") && !stat.contains(") Z "))
    };
    while name == "STOP" && std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten().any(is_running)
    {
        std::thread::yield_now();
    }
}
