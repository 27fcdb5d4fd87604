//! Reads the resource usage of a process from the Linux `/proc` file system.

/// The unit in which `/proc` reports CPU time (one clock tick), in microseconds. Linux's `USER_HZ` is 100
/// ticks per second.
const CLOCK_TICK_US: u64 = 10_000;
/// The number of fields in `/proc/PID/stat` with the process's own CPU time. As many follow for its children.
const OWN_CPU_FIELD_COUNT: usize = 2;

/// Returns the user plus system CPU time of a process in microseconds, or `None` if `/proc` is unavailable.
pub(crate) fn cpu_time_us(pid: u32) -> Option<u64> {
    parse_cpu_us(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?, OWN_CPU_FIELD_COUNT)
}

/// Like [`cpu_time_us`], but includes the child processes that have exited.
pub(crate) fn cpu_time_with_children_us(pid: u32) -> Option<u64> {
    parse_cpu_us(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?, 2 * OWN_CPU_FIELD_COUNT)
}

/// Returns the highest resident memory (RSS) that a process has had, in bytes.
pub(crate) fn peak_resident_memory_bytes(pid: u32) -> Option<u64> {
    parse_memory_bytes(&std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?, "VmHWM:")
}

/// Returns the resident memory (RSS) of a process in bytes, or `None` if `/proc` is unavailable.
pub(crate) fn resident_memory_bytes(pid: u32) -> Option<u64> {
    parse_memory_bytes(&std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?, "VmRSS:")
}

/// Returns the anonymous resident memory of a process in bytes. This excludes file-backed pages such as the
/// binary, which the kernel can evict and reload at any time.
pub(crate) fn anonymous_memory_bytes(pid: u32) -> Option<u64> {
    parse_memory_bytes(&std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?, "RssAnon:")
}

/// Returns the memory that the machine can provide without swapping, in bytes.
pub(crate) fn available_memory_bytes() -> Option<u64> {
    parse_memory_bytes(&std::fs::read_to_string("/proc/meminfo").ok()?, "MemAvailable:")
}

/// Returns how long the current thread has been running or waiting for a core, in microseconds.
pub(crate) fn thread_runnable_us() -> Option<u64> {
    let schedstat = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    schedstat.split_ascii_whitespace().take(2).map(|time_ns| Some(time_ns.parse::<u64>().ok()? / 1_000)).sum()
}

/// Returns the total bytes that a process has written to disk, or `None` if `/proc` is unavailable.
pub(crate) fn disk_written_bytes(pid: u32) -> Option<u64> {
    parse_disk_written_bytes(&std::fs::read_to_string(format!("/proc/{pid}/io")).ok()?)
}

/// Returns the total bytes that a process has read from files and sockets, or `None` if `/proc` is
/// unavailable.
pub(crate) fn io_read_bytes(pid: u32) -> Option<u64> {
    let io = std::fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
    io.lines().find_map(|line| line.strip_prefix("rchar: "))?.trim().parse().ok()
}

/// Returns the number of open sockets of a process, or `None` if `/proc` is unavailable.
pub(crate) fn open_socket_count(pid: u32) -> Option<u64> {
    let targets = std::fs::read_dir(format!("/proc/{pid}/fd"))
        .ok()?
        .filter_map(|fd| std::fs::read_link(fd.ok()?.path()).ok());
    Some(targets.filter(|target| target.to_string_lossy().starts_with("socket:")).count() as u64)
}

/// Sums the first `field_count` CPU times in `/proc/PID/stat`, in microseconds. `utime`, `stime`, `cutime`
/// and `cstime` are fields 14 to 17 (see proc(5)).
fn parse_cpu_us(stat: &str, field_count: usize) -> Option<u64> {
    // The process name in field 2 may contain spaces and parentheses, so count fields from its closing
    // parenthesis.
    let (_, after_name) = stat.rsplit_once(')')?;
    let mut fields = after_name.split_ascii_whitespace().skip(11);
    (0..field_count).map(|_| Some(fields.next()?.parse::<u64>().ok()? * CLOCK_TICK_US)).sum()
}

fn parse_memory_bytes(status: &str, field: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    let kib: u64 = line.split_ascii_whitespace().next()?.parse().ok()?;
    Some(kib * 1024)
}

fn parse_disk_written_bytes(io: &str) -> Option<u64> {
    io.lines().find_map(|line| line.strip_prefix("write_bytes: "))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_cpu_disk_and_memory_fields() {
        let stat = "7 (a b) c) S 1 2 3 4 5 6 7 8 9 10 250 50 70 30 20";
        assert_eq!(parse_cpu_us(stat, 2), Some(3_000_000));
        assert_eq!(parse_cpu_us(stat, 4), Some(4_000_000));
        assert_eq!(parse_cpu_us("7 (a) S 1", 2), None);
        assert_eq!(
            parse_disk_written_bytes("rchar: 5\nwrite_bytes: 4096\ncancelled_write_bytes: 7\n"),
            Some(4_096)
        );
        assert_eq!(
            parse_memory_bytes("Name:\ta\nVmRSS:\t    12 kB\nRssAnon:\t 1 kB\n", "VmRSS:"),
            Some(12 * 1024)
        );
    }
}
