//! The entry point of `sojournd`, the Sojourn server binary.

/// Uses jemalloc instead of glibc's allocator, which takes a third of the CPU time when a million records are
/// being created and freed.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> std::process::ExitCode {
    sojourn_node::internal::set_commit(sojourn_commit::commit!());
    sojourn_node::daemon::main()
}
