//! The measured cost of a request and of a session. A test compares them with docs/reference/benchmarks.md.

/// The CPU time of one request, summed over the nodes of a region with three replicas, in microseconds.
pub(super) struct RequestCosts {
    pub(super) read_us: f64,
    pub(super) refresh_us: f64,
    pub(super) write_us: f64,
    pub(super) login_us: f64,
    pub(super) logout_us: f64,
    /// What a request costs more among other kinds, with which it shares no batch.
    pub(super) mixing_us: f64,
    /// What a request costs more in a very large region, because it is forwarded or shares fewer messages.
    pub(super) spreading_us: f64,
}

pub(super) const HTTP_COSTS: RequestCosts = RequestCosts {
    read_us: 30.0,
    refresh_us: 30.0,
    write_us: 69.0,
    login_us: 288.0,
    logout_us: 375.0,
    mixing_us: 24.0,
    spreading_us: 38.0,
};
pub(super) const GRPC_COSTS: RequestCosts = RequestCosts {
    read_us: 14.0,
    refresh_us: 14.0,
    write_us: 50.0,
    login_us: 114.0,
    logout_us: 162.0,
    mixing_us: 14.0,
    spreading_us: 10.0,
};
pub(super) const REDIS_COSTS: RequestCosts = RequestCosts {
    read_us: 35.0,
    refresh_us: 61.0,
    write_us: 122.0,
    login_us: 207.0,
    logout_us: 218.0,
    mixing_us: 19.0,
    spreading_us: 78.0,
};

/// The cost of a write in each other region. It arrives in a batch, so a pipelined `SET` stands in for it.
pub(super) const REMOTE_WRITE_US: f64 = 75.6;

/// The cache memory that one session uses in addition to its attribute names and values, in bytes.
pub(super) const SESSION_MEMORY_OVERHEAD_BYTES: u64 = 190;
/// The cache memory that a login adds, mostly for the record that lists it.
pub(super) const LIST_MEMORY_BYTES: u64 = 222;

/// The disk space used by a session, excluding attribute names and values.
pub(super) const SESSION_DISK_OVERHEAD_BYTES: u64 = 286;

/// A tombstone is not cached, but the indexes of the data on disk grow with it.
pub(super) const TOMBSTONE_MEMORY_BYTES: u64 = 49;
pub(super) const TOMBSTONE_DISK_BYTES: u64 = 158;

/// The bytes sent to each other region to replicate one write, excluding the changed data. It assumes that
/// writes are not batched.
pub(super) const WAN_OVERHEAD_BYTES_PER_WRITE: u64 = 103;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_costs_are_the_published_results() {
        let page = sojourn_docs::Page::read("docs/reference/benchmarks.md").unwrap();
        for (section, row, cost) in [
            ("Compared with replicated Valkey", "Pipelined `SET`, CPU", REMOTE_WRITE_US),
            (
                "Memory and disk",
                "The session's cache entry alone",
                (SESSION_MEMORY_OVERHEAD_BYTES + 512) as f64,
            ),
            (
                "Memory and disk",
                "The session's cache entry and",
                (SESSION_MEMORY_OVERHEAD_BYTES + LIST_MEMORY_BYTES + 512) as f64,
            ),
            ("Memory and disk", "Disk", (SESSION_DISK_OVERHEAD_BYTES + 512) as f64),
            ("Data volume", "Memory per tombstone", TOMBSTONE_MEMORY_BYTES as f64),
            ("Data volume", "Disk per tombstone", TOMBSTONE_DISK_BYTES as f64),
            ("Replication traffic", "Changing one", (WAN_OVERHEAD_BYTES_PER_WRITE + 20) as f64),
        ] {
            let cells =
                page.table_rows(section).into_iter().find(|cells| cells[0].starts_with(row)).expect(row);
            let published = cells[1].split(' ').next().unwrap().replace(',', "");
            assert_eq!(published.parse(), Ok(cost), "{section}: {row}");
        }
        let rows = page.table_rows("Cost of each request");
        for (client, costs) in [("Node.js", HTTP_COSTS), ("Rust", GRPC_COSTS), ("Redis", REDIS_COSTS)] {
            let cells = rows.iter().find(|cells| cells[0].starts_with(client)).expect(client);
            let RequestCosts { read_us, refresh_us, write_us, login_us, logout_us, mixing_us, spreading_us } =
                costs;
            // A native read also refreshes its session.
            let parse = |cell: &str| cell.trim_end_matches(" µs").replace(',', "").parse().unwrap_or(read_us);
            let published: Vec<f64> = cells[1..].iter().map(|cell| parse(cell)).collect();
            assert_eq!(
                published,
                [read_us, refresh_us, write_us, login_us, logout_us, mixing_us, spreading_us],
                "{client}"
            );
        }
    }
}
