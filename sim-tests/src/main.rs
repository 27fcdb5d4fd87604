//! `sojourn-sim` runs a cluster of production nodes and clients in one process, injects the faults that a
//! seed selects, and checks the invariants.

mod cli;

/// Simulations make many small allocations, and take about 10% less time with mimalloc.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    cli::main()
}
