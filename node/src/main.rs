//! The entry point of `sojournd`, the Sojourn server binary.

/// Replaces glibc's allocator with jemalloc. With a million records being created and freed, glibc's
/// allocator uses a third of the CPU time.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> std::process::ExitCode {
    sojourn_node::daemon::main()
}
