//! Detects the memory and CPU cores that are available to the process.

use std::path::Path;

use sysinfo::System;

/// The memory that a node needs besides its cache of session records, in bytes. It covers the replication
/// log, queues, connections and the binary.
const NON_CACHE_MEMORY_BYTES: u64 = 256 << 20;

/// The minimum size of the session record cache when it is sized automatically, in bytes.
const SESSION_CACHE_BYTES_MIN: u64 = 64 << 20;

/// Returns the default size of the record cache: half of the machine's or container's memory, after
/// subtracting a fixed overhead. The other half is left for bursts, the page cache and other processes.
#[must_use]
pub fn default_record_cache_bytes() -> usize {
    usize::try_from(cache_bytes_for_total_memory(available_memory_bytes())).unwrap_or(usize::MAX)
}

/// Returns the machine's memory or the limit of this process's cgroup, whichever is lower, in bytes.
#[must_use]
pub fn available_memory_bytes() -> u64 {
    let mut system = System::new();
    system.refresh_memory();
    let cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let allowed = cgroup_memory_limit_bytes(&cgroups, Path::new("/sys/fs/cgroup")).unwrap_or(u64::MAX);
    system.total_memory().min(allowed)
}

/// Returns the resident memory of this process in bytes, or `None` on systems without `/proc`.
#[must_use]
pub fn resident_memory_bytes() -> Option<usize> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let value = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    value.trim().strip_suffix(" kB")?.parse::<usize>().ok()?.checked_mul(1_024)
}

/// Returns the lowest memory limit of this process's cgroup and its ancestors, in bytes. `cgroups` is the
/// content of `/proc/self/cgroup`.
///
/// Ancestors matter because systemd may set the limit on the service's slice, and a container sees its limit
/// at the root.
fn cgroup_memory_limit_bytes(cgroups: &str, mount: &Path) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, cgroup) = line.split_once(':')?.1.split_once(':')?;
        // An empty controller list denotes cgroup v2. The `memory` controller denotes cgroup v1.
        let (hierarchy, files): (_, &[&str]) = match controllers {
            "" => (mount.to_owned(), &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (mount.join("memory"), &["memory.limit_in_bytes"])
            }
            _ => return None,
        };
        let levels = Path::new(cgroup.trim_start_matches('/')).ancestors();
        let directories = levels.map(|level| hierarchy.join(level));
        let paths = directories.flat_map(|directory| files.iter().map(move |file| directory.join(file)));
        // A cgroup without a limit has the value `max`, which fails to parse and is skipped.
        paths.filter_map(|path| std::fs::read_to_string(path).ok()?.trim().parse().ok()).min()
    };
    cgroups.lines().filter_map(limit_of).min()
}

/// Returns how many bytes the session cache may use if the whole process should use about `process_bytes`.
///
/// The rest is left for the replication log, the database, the responses that are saved to deduplicate
/// retried writes, and heap fragmentation, which grows with the cache.
pub fn cache_bytes_for_memory_budget(process_bytes: usize) -> usize {
    process_bytes - (process_bytes / 2).min((128 << 20) + process_bytes / 4)
}

fn cache_bytes_for_total_memory(memory_bytes: u64) -> u64 {
    (memory_bytes.saturating_sub(NON_CACHE_MEMORY_BYTES) / 2).max(SESSION_CACHE_BYTES_MIN)
}

/// Returns the number of CPU cores that the process may use, given its affinity and container quota. Returns
/// 0 if the number is unknown.
#[must_use]
pub fn available_cpu_cores() -> u32 {
    std::thread::available_parallelism().map_or(0, |cores| u32::try_from(cores.get()).unwrap_or(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_cache_gets_half_of_spare_memory_with_a_minimum() {
        const GIB: u64 = 1 << 30;
        assert_eq!(cache_bytes_for_total_memory(2 * GIB), 896 << 20);
        assert_eq!(cache_bytes_for_total_memory(0), 64 << 20);
        assert!(default_record_cache_bytes() >= 64 << 20 && available_cpu_cores() > 0);
    }

    #[test]
    fn uses_lowest_limit_of_cgroup_and_ancestors() {
        let mount = tempfile::tempdir().unwrap();
        for (file, value) in [
            ("memory.max", "900\n"),
            ("system.slice/memory.max", "700\n"),
            ("system.slice/a.service/memory.max", "max\n"),
            ("system.slice/b.service/memory.max", "500\n"),
            ("system.slice/c.service/memory.high", "400\n"),
            ("memory/system.slice/memory.limit_in_bytes", "300\n"),
        ] {
            let path = mount.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, value).unwrap();
        }
        for (cgroups, limit) in [
            ("0::/\n", Some(900)),
            ("0::/system.slice/a.service\n", Some(700)),
            ("0::/system.slice/b.service\n", Some(500)),
            ("0::/system.slice/c.service\n", Some(400)),
            ("5:cpu,cpuacct:/\n4:memory:/system.slice/a.service\n", Some(300)),
            ("", None),
        ] {
            assert_eq!(cgroup_memory_limit_bytes(cgroups, mount.path()), limit, "{cgroups}");
        }
    }

    #[test]
    fn memory_budget_reserves_space_outside_record_cache() {
        assert_eq!([1, 256 << 20, 2 << 30].map(cache_bytes_for_memory_budget), [1, 128 << 20, 1_408 << 20]);
    }
}
