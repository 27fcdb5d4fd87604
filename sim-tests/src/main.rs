//! `sojourn-sim` runs a cluster of production nodes and clients in one process, injects the faults that a
//! seed selects, and checks the invariants.

mod cli;

/// The mimalloc allocator. It makes simulations about 10% faster, because they make many small allocations.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> std::process::ExitCode {
    cli::main()
}
