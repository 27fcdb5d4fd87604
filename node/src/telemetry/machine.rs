//! What the process may use of its machine.

use sysinfo::System;

/// Memory that a node needs beside its records: log, queues, connections, the program itself.
const BESIDE_RECORDS_BYTES: u64 = 256 << 20;

/// The least that records get.
const RECORDS_BYTES_MIN: u64 = 64 << 20;

/// Memory for records on this machine: half of what it has, or the container is allowed, beyond what a node
/// needs anyway. The other half is for bursts, the page cache of the disk, and other programs.
#[must_use]
pub fn record_bytes() -> usize {
    let mut system = System::new();
    system.refresh_memory();
    let allowed = system.cgroup_limits().map_or(u64::MAX, |limits| limits.total_memory);
    usize::try_from(share(system.total_memory().min(allowed))).unwrap_or(usize::MAX)
}

/// Memory for records in a process that is to take about `process_bytes`. The rest is for the log, the database, the
/// outcomes that retries ask for, and the gaps between records, which grow with the records.
pub(crate) fn record_bytes_within(process_bytes: usize) -> usize {
    process_bytes - (process_bytes / 2).min((128 << 20) + process_bytes / 4)
}

fn share(memory_bytes: u64) -> u64 {
    (memory_bytes.saturating_sub(BESIDE_RECORDS_BYTES) / 2).max(RECORDS_BYTES_MIN)
}

/// Cores that the process may use, by affinity and the container's quota; 0 if nobody tells.
#[must_use]
pub fn cores() -> u32 {
    std::thread::available_parallelism().map_or(0, |cores| u32::try_from(cores.get()).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_get_half_of_what_is_left_and_never_nothing() {
        const GIB: u64 = 1 << 30;
        assert_eq!(share(2 * GIB), 896 << 20);
        assert_eq!(share(0), 64 << 20);
        assert!(record_bytes() >= 64 << 20 && cores() > 0);
    }

    #[test]
    fn a_setting_leaves_room_for_the_rest_of_the_process() {
        assert_eq!([1, 256 << 20, 2 << 30].map(record_bytes_within), [1, 128 << 20, 1_408 << 20]);
    }
}
