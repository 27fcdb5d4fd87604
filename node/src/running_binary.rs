//! Finds this process's binary, in order to execute it again.

use std::io;
use std::path::PathBuf;

/// Returns a path that executes the running binary, even if an upgrade or a rebuild has replaced its file.
pub fn running_binary_path() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    // Linux appends " (deleted)" to the path of a replaced binary. Its link still works, but names the process "exe".
    Ok(if cfg!(target_os = "linux") && !path.exists() { "/proc/self/exe".into() } else { path })
}
