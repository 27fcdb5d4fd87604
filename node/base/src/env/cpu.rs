//! Reads the CPU time of this process from the operating system.

/// The unit in which Linux reports a process's CPU time, in microseconds. It is one clock tick (`USER_HZ`) of
/// 1/100 s.
const CLOCK_TICK_US: u64 = 10_000;

/// Returns the user and system CPU time that this process has used, in microseconds. Returns 0 on systems
/// without `/proc`.
#[must_use]
pub fn process_cpu_us() -> u64 {
    std::fs::read_to_string("/proc/self/stat").ok().and_then(|stat| parse_cpu_us(&stat)).unwrap_or(0)
}

/// Returns the sum of `utime` and `stime` (fields 14 and 15 of `/proc/self/stat`), in microseconds.
fn parse_cpu_us(stat: &str) -> Option<u64> {
    // The command name (field 2) may contain spaces and parentheses, so count fields from its closing
    // parenthesis.
    let (_, after_command) = stat.rsplit_once(')')?;
    let mut fields = after_command.split_ascii_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some((user + system) * CLOCK_TICK_US)
}

#[cfg(test)]
mod tests {
    #[test]
    fn user_and_system_time_are_added() {
        let stat = "7 (a b) c) S 1 2 3 4 5 6 7 8 9 10 250 50 0 0 20";
        assert_eq!(super::parse_cpu_us(stat), Some(3_000_000));
        assert_eq!(super::parse_cpu_us("7 (a) S 1"), None);
    }
}
