//! Replaces the operating system's randomness and time on a simulation's thread.
//!
//! Some libraries bypass the simulated clock and random number generator, and query the OS directly. Examples
//! are hash map seeds, TLS handshake keys, openraft's random number generator and the time used to validate
//! certificates. On a thread that has called [`intercept_time_and_randomness`], these values come from a seed
//! and from simulated time. Other threads are unaffected.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod symbols;

use std::cell::Cell;

use crate::internal::record::START_UNIX_MS;

// These are read inside intercepted libc calls, so they need constant initializers and no destructors.
thread_local! {
    static ACTIVE: Cell<bool> = const { Cell::new(false) };
    static GENERATOR_STATE: Cell<u64> = const { Cell::new(0) };
    static NOW_US: Cell<u64> = const { Cell::new(0) };
}

/// Starts intercepting libc's randomness and time on this thread. Random bytes then derive from `seed`, and
/// the clock is reset to the start of the simulation.
///
/// # Errors
/// Returns an error if libc's functions cannot be intercepted on this platform, because runs would not be
/// reproducible.
pub(crate) fn intercept_time_and_randomness(seed: u64) -> Result<(), String> {
    ACTIVE.set(true);
    GENERATOR_STATE.set(seed);
    NOW_US.set(0);
    // Verify that the interception works: seeding a hash map must advance the generator.
    let probe = (std::collections::hash_map::RandomState::new(), GENERATOR_STATE.get());
    if probe.1 == seed {
        ACTIVE.set(false);
        return Err("the full level requires Linux with glibc, to intercept time and randomness".into());
    }
    Ok(())
}

/// Sets the simulated time that libc's clock returns on this thread, in microseconds since the start of the
/// simulation.
pub(crate) fn set_simulated_time_us(now_us: u64) {
    NOW_US.set(now_us);
}

/// Runs `work` with randomness that depends only on `seed`. The thread's own random sequence is not affected.
pub(crate) fn with_seeded_randomness<T>(seed: u64, work: impl FnOnce() -> T) -> T {
    let active = ACTIVE.replace(true);
    let generator = GENERATOR_STATE.replace(seed);
    let result = work();
    ACTIVE.set(active);
    GENERATOR_STATE.set(generator);
    result
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn is_intercepting() -> bool {
    ACTIVE.get()
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn simulated_unix_time_us() -> u64 {
    START_UNIX_MS * 1_000 + NOW_US.get()
}

/// Returns this thread's next seeded random number. It uses SplitMix64, because that algorithm works with any
/// seed and needs no setup.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn next_random_u64() -> u64 {
    let state = GENERATOR_STATE.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
    GENERATOR_STATE.set(state);
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
