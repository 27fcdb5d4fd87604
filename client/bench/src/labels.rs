//! Readable labels for benchmark results.
//!
//! A result's name is its identifier: it appears in JSON output, and `--against` matches results by it. Names
//! therefore never change, and tables show these labels instead.

/// The (phrase, replacement) pairs that convert the names and units in a benchmark's JSON output to more
/// readable table labels. They are applied in order.
const LABEL_REPLACEMENTS: &[(&str, &str)] = &[
    // Throughput and CPU time.
    ("reads a second and core", "reads per second per core"),
    ("server CPU of a ", "server CPU per "),
    ("server CPU of Redis for ", "Redis server CPU per "),
    ("  the same without TLS", "  without TLS"),
    ("  the same / echo", "  relative to echo"),
    (": rate", ": throughput"),
    (": calls/s", ": requests/s"),
    ("/s due", "/s offered"),
    (" of read, write, touch", " (read:write:touch)"),
    (" of a Redis client, ", " over the Redis protocol, "),
    (" at once", " in flight per connection"),
    ("each further replica: CPU time for a buffered write", "CPU per buffered write per additional replica"),
    // Memory and disk.
    ("memory of a cached session", "memory per cached session"),
    (", its user's record included", ", including the principal record"),
    ("disk of a session, without the log", "disk per session, excluding the log"),
    ("  growth of the whole process", "  process memory growth"),
    ("whole process, for each of ", "process memory per session, with "),
    ("  the same of Redis", "  Redis"),
    (" keys of Redis clients: whole process", " Redis keys: process memory"),
    (" keys more: growth of the process", " more keys: process memory growth"),
    (" rounds of sessions that come and go", " rounds of session churn"),
    ("  growth for each session that is gone", "  growth per expired session"),
    ("memory of the process at its peak", "peak process memory"),
    ("  of the setting for its cache", "  relative to the cache size"),
    ("  of the content of the sessions", "  relative to the session payload"),
    ("disk at its peak", "peak disk usage"),
    ("content of the sessions", "session payload"),
    (" once all are gone", " after all sessions expired"),
    (" sessions are read", " sessions: reads"),
    (" sessions are changed", " sessions: writes"),
    ("bytes a session", "bytes per session"),
    // Large sessions, and more sessions than fit in the cache.
    ("20 bytes written in 50 KB / in 0.5 KB", "20-byte write, 50 KB session / 0.5 KB session"),
    ("  the same: bytes to the disk", "  same ratio for bytes written to disk"),
    ("one attribute written of 80 / of 8", "write of one attribute, 80 attributes / 8 attributes"),
    ("one attribute read of 80 / of 8", "read of one attribute, 80 attributes / 8 attributes"),
    ("sessions made a second, beyond the cache / within", "create throughput, exceeding / within the cache"),
    ("  the same: median wait", "  same ratio for median latency"),
    ("read of any of ", "uniform random read, "),
    ("four of five on disk", "80% on disk"),
    // Security features.
    ("without guards", "without access control"),
    ("with guards", "with access control"),
    ("grants, limit and audit log", "grants, rate limit and audit log"),
    ("records written to the database: CPU sealed / in clear", "database write: CPU encrypted / unencrypted"),
    // Replication.
    ("visible in another region", "cross-region replication lag"),
    ("one-way delay", "one-way latency"),
    ("bytes of one changed field, alone", "traffic per changed attribute, unbatched"),
    ("bytes of one changed field, in a batch", "traffic per changed attribute, batched"),
    ("CPU time of a replica that applies a write", "replica CPU per applied write"),
    ("  sent by an idle region", "  traffic from an idle region"),
    ("bytes of a touch", "traffic per touch"),
    ("each of them sent", "not coalesced"),
    ("  touches that were sent", "  touches replicated"),
    ("bytes a remote region", "bytes per remote region"),
    // Recovery and cluster size.
    ("bytes that the peer reads / bytes of the missed writes", "bytes read by the peer / bytes missed"),
    (" among ", " out of "),
    ("bytes / their content", "bytes / payload of the repaired sessions"),
    ("2,000th login / of a first one", "2,000th login / first login"),
    (" of a node", " per node"),
];

/// Returns the readable label that tables show for a benchmark result's name or unit.
pub(super) fn display_label(name: &str) -> String {
    LABEL_REPLACEMENTS
        .iter()
        .fold(name.to_owned(), |text, &(phrase, replacement)| text.replace(phrase, replacement))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phrases_are_replaced_and_other_text_is_kept() {
        assert_eq!(display_label("visible in another region, p99"), "cross-region replication lag, p99");
        assert_eq!(display_label("read, with guards: calls/s"), "read, with access control: requests/s");
        assert_eq!(display_label("buffered write"), "buffered write");
    }
}
