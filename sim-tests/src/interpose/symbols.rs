//! Overrides libc's time and randomness functions.
//!
//! The linker prefers a binary's own definition of a symbol to libc's, so all libraries call these functions.
//! Calls from outside a simulation are forwarded to libc.

#![allow(unsafe_code, reason = "functions of the C library can be defined and called in no other way")]

use std::ffi::{CStr, c_int, c_long, c_uint, c_void};
use std::sync::atomic::{AtomicUsize, Ordering};

use super::{is_intercepting, next_random_u64, simulated_unix_time_us};

type ClockGettimeFn = unsafe extern "C" fn(libc::clockid_t, *mut libc::timespec) -> c_int;
type GetrandomFn = unsafe extern "C" fn(*mut c_void, usize, c_uint) -> isize;
type SyscallFn = unsafe extern "C" fn(c_long, c_long, c_long, c_long, c_long, c_long, c_long) -> c_long;

static LIBC_CLOCK_GETTIME_ADDRESS: AtomicUsize = AtomicUsize::new(0);
static LIBC_GETRANDOM_ADDRESS: AtomicUsize = AtomicUsize::new(0);
static LIBC_SYSCALL_ADDRESS: AtomicUsize = AtomicUsize::new(0);

/// Returns the address of the libc function `name`, bypassing this binary's override of it. Caches the
/// address in `cache`.
fn resolve_libc_symbol(cache: &AtomicUsize, name: &CStr) -> usize {
    match cache.load(Ordering::Relaxed) {
        0 => {
            // SAFETY: `name` is a valid C string. `RTLD_NEXT` skips this binary's own definition.
            let address = unsafe { libc::dlsym(libc::RTLD_NEXT, name.as_ptr()) } as usize;
            if address == 0 {
                std::process::abort();
            }
            cache.store(address, Ordering::Relaxed);
            address
        }
        address => address,
    }
}

fn fill_with_seeded_bytes(buffer: *mut c_void, length: usize) {
    for offset in (0..length).step_by(8) {
        let bytes = next_random_u64().to_le_bytes();
        let count = (length - offset).min(8);
        // SAFETY: The caller provides `length` writable bytes at `buffer`, and `offset + count <= length`.
        unsafe { std::ptr::copy_nonoverlapping(bytes.as_ptr(), buffer.cast::<u8>().add(offset), count) };
    }
}

/// Overrides `getrandom(2)` to return seeded bytes inside a simulation.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    if is_intercepting() {
        fill_with_seeded_bytes(buffer, length);
        return length as isize;
    }
    // SAFETY: libc's `getrandom` has this signature, and receives the caller's arguments unchanged.
    unsafe {
        std::mem::transmute::<usize, GetrandomFn>(resolve_libc_symbol(&LIBC_GETRANDOM_ADDRESS, c"getrandom"))(
            buffer, length, flags,
        )
    }
}

/// Overrides `getentropy(3)` to return seeded bytes inside a simulation. Returns 0 if it filled the whole
/// buffer, and -1 otherwise.
#[unsafe(no_mangle)]
unsafe extern "C" fn getentropy(buffer: *mut c_void, length: usize) -> c_int {
    // SAFETY: The caller provides `length` writable bytes at `buffer`.
    let filled = unsafe { getrandom(buffer, length, 0) };
    if usize::try_from(filled) == Ok(length) { 0 } else { -1 }
}

/// Overrides `syscall(2)` so that the `getrandom` system call returns seeded bytes inside a simulation. Older
/// versions of the `getrandom` crate request random bytes this way.
#[unsafe(no_mangle)]
unsafe extern "C" fn syscall(
    number: c_long,
    a: c_long,
    b: c_long,
    c: c_long,
    d: c_long,
    e: c_long,
    f: c_long,
) -> c_long {
    if number == libc::SYS_getrandom && is_intercepting() {
        fill_with_seeded_bytes(a as *mut c_void, b as usize);
        return b;
    }
    // SAFETY: libc's `syscall` passes up to seven words to the kernel, which ignores those that the caller
    // did not supply.
    unsafe {
        std::mem::transmute::<usize, SyscallFn>(resolve_libc_symbol(&LIBC_SYSCALL_ADDRESS, c"syscall"))(
            number, a, b, c, d, e, f,
        )
    }
}

/// Overrides `clock_gettime(2)`. Inside a simulation, every clock ID returns the same simulated time.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    if is_intercepting() {
        let now_us = simulated_unix_time_us();
        // SAFETY: The caller provides a valid pointer to a `timespec`.
        unsafe {
            (*time).tv_sec = (now_us / 1_000_000) as libc::time_t;
            (*time).tv_nsec = (now_us % 1_000_000 * 1_000) as c_long;
        }
        return 0;
    }
    // SAFETY: libc's `clock_gettime` has this signature, and receives the caller's arguments unchanged.
    unsafe {
        std::mem::transmute::<usize, ClockGettimeFn>(resolve_libc_symbol(
            &LIBC_CLOCK_GETTIME_ADDRESS,
            c"clock_gettime",
        ))(clock, time)
    }
}
