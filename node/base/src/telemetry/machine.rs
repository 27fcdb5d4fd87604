//! What the process may use of its machine.

use std::path::Path;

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
    let cgroups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let allowed = cgroup_memory_limit(&cgroups, Path::new("/sys/fs/cgroup")).unwrap_or(u64::MAX);
    usize::try_from(share(system.total_memory().min(allowed))).unwrap_or(usize::MAX)
}

/// The lowest memory limit of this process's cgroup and its ancestors. systemd sets it on the service or its slice, and a
/// container sees it at the root. `cgroups` is in the format of `/proc/self/cgroup` (cgroups(7)).
fn cgroup_memory_limit(cgroups: &str, mount: &Path) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, cgroup) = line.split_once(':')?.1.split_once(':')?;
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
        // A cgroup without a limit has the value `max`.
        paths.filter_map(|path| std::fs::read_to_string(path).ok()?.trim().parse().ok()).min()
    };
    cgroups.lines().filter_map(limit_of).min()
}

/// Memory for records in a process that is to take about `process_bytes`. The rest is for the log, the database, the
/// outcomes that retries ask for, and the gaps between records, which grow with the records.
pub fn record_bytes_within(process_bytes: usize) -> usize {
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
    fn the_lowest_limit_of_the_cgroup_and_its_ancestors_counts() {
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
            assert_eq!(cgroup_memory_limit(cgroups, mount.path()), limit, "{cgroups}");
        }
    }

    #[test]
    fn a_setting_leaves_room_for_the_rest_of_the_process() {
        assert_eq!([1, 256 << 20, 2 << 30].map(record_bytes_within), [1, 128 << 20, 1_408 << 20]);
    }
}
