//! `math.random` and `math.randomseed`, based on the POSIX `lrand48` generator as in Redis.
//!
//! As in Redis 7.0, the sequence starts from a fixed seed and continues from one script to the next. Unlike
//! in Redis, `math.randomseed` affects only the script that calls it.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

use mlua::{Lua, Table};

use super::define_function;
use crate::script::errors;

const LRAND48_MULTIPLIER: u64 = 0x5_DEEC_E66D;
const LRAND48_INCREMENT: u64 = 0xB;
const LRAND48_STATE_MASK: u64 = (1 << 48) - 1;
const LRAND48_INITIAL_LOW_BITS: u64 = 0x330E;
const DEFAULT_SEED: u64 = 0x1234_ABCD;
const LRAND48_OUTPUT_MAX: u64 = i32::MAX as u64;

/// The state of the random number generator for scripts that have not called `math.randomseed`. It is global
/// instead of thread-local, because the threads that run scripts are short-lived and each new thread would
/// restart the sequence. Concurrent scripts may get the same number.
static SHARED_GENERATOR_STATE: AtomicU64 = AtomicU64::new(DEFAULT_SEED << 16 | LRAND48_INITIAL_LOW_BITS);

thread_local! {
    static SEEDED_GENERATOR_STATE: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Discards any seed that the previous script on this thread set with `math.randomseed`.
pub(in crate::script) fn reset_random_seed() {
    SEEDED_GENERATOR_STATE.set(None);
}

pub(super) fn install_random_functions(lua: &Lua, math: &Table) -> mlua::Result<()> {
    define_function(lua, math, "randomseed", |_, arguments| {
        SEEDED_GENERATOR_STATE
            .set(Some(u64::from(arguments.integer_at(1)? as u32) << 16 | LRAND48_INITIAL_LOW_BITS));
        Ok(())
    })?;
    define_function(lua, math, "random", |lua, arguments| {
        let fraction = next_random_fraction();
        let bound = |position| arguments.integer_at(position).map(|bound| f64::from(bound as i32));
        let range = match arguments.count() {
            0 => return Ok(fraction),
            1 => 1.0..=bound(1)?,
            2 => bound(1)?..=bound(2)?,
            _ => return Err(errors::error_with_script_line(lua, "wrong number of arguments")),
        };
        if range.is_empty() {
            return Err(arguments.bad_argument_error(arguments.count(), "interval is empty"));
        }
        Ok((fraction * (range.end() - range.start() + 1.0)).floor() + range.start())
    })
}

/// Returns the next pseudorandom number in `[0, 1)`.
fn next_random_fraction() -> f64 {
    let previous = SEEDED_GENERATOR_STATE.get().unwrap_or(SHARED_GENERATOR_STATE.load(Ordering::Relaxed));
    let state =
        previous.wrapping_mul(LRAND48_MULTIPLIER).wrapping_add(LRAND48_INCREMENT) & LRAND48_STATE_MASK;
    match SEEDED_GENERATOR_STATE.get() {
        Some(_) => SEEDED_GENERATOR_STATE.set(Some(state)),
        None => SHARED_GENERATOR_STATE.store(state, Ordering::Relaxed),
    }
    ((state >> 17) % LRAND48_OUTPUT_MAX) as f64 / LRAND48_OUTPUT_MAX as f64
}
