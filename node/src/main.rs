//! The server `sojournd`.

/// Among a million records that come and go, glibc's allocator takes a third of the CPU time to find room.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> std::process::ExitCode {
    sojourn_node::daemon::main()
}
