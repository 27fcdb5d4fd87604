//! Tests that a seed produces the same trace in every process, and that different seeds produce different
//! traces.

use std::collections::BTreeSet;
use std::process::Command;

use sojourn_sim::internal::plan::{SimulationDetailLevel, generate_simulation_plan};

const SEEDS: [u64; 3] = [1, 2, 3];

fn trace_hash_in_new_process(seed: u64, level: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sojourn-sim"));
    // The size of the environment shifts the stack, and with it any address that might leak into the trace.
    command.env("SHIFT", "x".repeat(seed as usize * 100 + 1));
    let output = command.args(["hash", &seed.to_string(), "--level", level]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn assert_deterministic(level: &str) {
    let hashes: Vec<String> = SEEDS.iter().map(|seed| trace_hash_in_new_process(*seed, level)).collect();
    for (seed, hash) in SEEDS.iter().zip(&hashes) {
        assert_eq!(trace_hash_in_new_process(*seed, level), *hash, "seed {seed} at the {level} level");
    }
    assert_eq!(
        hashes.iter().collect::<BTreeSet<_>>().len(),
        SEEDS.len(),
        "different seeds must produce different traces"
    );
}

#[test]
fn a_seed_gives_the_same_trace_in_fresh_processes_at_the_full_level() {
    assert_deterministic("full");
}

#[test]
fn concurrent_and_sequential_runs_have_same_trace() {
    let hash = |seed| {
        sojourn_sim::internal::run(&generate_simulation_plan(seed, SimulationDetailLevel::FullStack), false)
            .unwrap()
            .trace_hash
    };
    let concurrent: Vec<_> =
        SEEDS[..2].iter().map(|seed| (*seed, std::thread::spawn(move || hash(*seed)))).collect();
    for (seed, concurrent) in concurrent {
        assert_eq!(concurrent.join().unwrap(), hash(seed), "seed {seed}");
    }
}
