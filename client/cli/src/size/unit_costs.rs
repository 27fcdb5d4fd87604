//! The measured cost of a request and of a session. A test compares them with docs/reference/benchmarks.md.

/// The CPU time of one request, summed over the nodes of a region with three replicas, in microseconds.
pub(super) struct RequestCosts {
    pub(super) read_us: f64,
    /// The cost in the region that accepts the write.
    pub(super) local_write_us: f64,
    /// The cost in each other region.
    pub(super) remote_write_us: f64,
}

const GRPC_WRITE_US: f64 = 14.7;
const GRPC_WRITE_US_PER_REPLICA: f64 = 23.6;

pub(super) const GRPC_COSTS: RequestCosts = RequestCosts {
    read_us: 12.1,
    local_write_us: GRPC_WRITE_US + 2.0 * GRPC_WRITE_US_PER_REPLICA,
    remote_write_us: 3.0 * GRPC_WRITE_US_PER_REPLICA,
};

/// Other regions receive writes in batches, so a pipelined `SET` stands in for their cost.
pub(super) const REDIS_COSTS: RequestCosts =
    RequestCosts { read_us: 24.0, local_write_us: 185.0, remote_write_us: 75.6 };

/// The cache memory that one logged-in session uses in addition to its attribute names and values, in bytes.
/// It includes the per-user record that lists the login.
pub(super) const SESSION_MEMORY_OVERHEAD_BYTES: u64 = 412;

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
            ("Compared with replicated Valkey", "`GET`, CPU", REDIS_COSTS.read_us),
            ("Compared with replicated Valkey", "`SET`, CPU", REDIS_COSTS.local_write_us),
            ("Compared with replicated Valkey", "Pipelined `SET`, CPU", REDIS_COSTS.remote_write_us),
            ("gRPC requests", "Read, Rust client", GRPC_COSTS.read_us),
            ("gRPC requests", "`BUFFERED` write, Rust client", GRPC_WRITE_US),
            ("gRPC requests", "The same write, on each additional replica", GRPC_WRITE_US_PER_REPLICA),
            (
                "Memory and disk",
                "The session's cache entry and",
                (SESSION_MEMORY_OVERHEAD_BYTES + 512) as f64,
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
    }
}
