//! Logging macros that keep log targets independent of the crate layout.
//!
//! Operators filter logs by targets such as `sojourn_node::replication`, which are the public paths of the
//! `sojourn_node` crate. The macros of `tracing` would use the path in the crate that defines the code instead, so
//! the server crates log through [`info!`](crate::info) and its siblings. The target is computed at compile time.

/// Maps a crate name to the prefix of its log targets, which is the module path under which `sojourn_node`
/// re-exports the crate. Crates that are not listed use the prefix `sojourn_node`.
const LOG_TARGET_PREFIX_BY_CRATE: [(&str, &str); 5] = [
    ("sojourn_config", "sojourn_node::config"),
    ("sojourn_grpc", "sojourn_node::api"),
    ("sojourn_membership", "sojourn_node::membership"),
    ("sojourn_redis", "sojourn_node::redis"),
    ("sojourn_replication", "sojourn_node::replication"),
];

/// The target of a log message, such as `sojourn_node::replication`. It is stored in a fixed buffer, because
/// it is computed at compile time and cannot allocate.
#[doc(hidden)]
pub struct LogTarget {
    utf8_buffer: [u8; 96],
    len: usize,
}

impl LogTarget {
    /// Builds the log target for `module_path` by replacing the crate name with its public path. For example,
    /// `sojourn_redis::commands` becomes `sojourn_node::redis::commands`. Compilation fails if the result
    /// does not fit the buffer.
    #[must_use]
    pub const fn new(module_path: &str) -> Self {
        let path = module_path.as_bytes();
        let mut name_len = 0;
        while name_len < path.len() && path[name_len] != b':' {
            name_len += 1;
        }
        let (crate_name, modules) = path.split_at(name_len);
        let mut prefix = "sojourn_node";
        let mut index = 0;
        while index < LOG_TARGET_PREFIX_BY_CRATE.len() {
            if crate_name.eq_ignore_ascii_case(LOG_TARGET_PREFIX_BY_CRATE[index].0.as_bytes()) {
                prefix = LOG_TARGET_PREFIX_BY_CRATE[index].1;
            }
            index += 1;
        }
        Self { utf8_buffer: [0; 96], len: 0 }.append(prefix.as_bytes()).append(modules)
    }

    const fn append(mut self, bytes: &[u8]) -> Self {
        self.utf8_buffer.split_at_mut(self.len).1.split_at_mut(bytes.len()).0.copy_from_slice(bytes);
        self.len += bytes.len();
        self
    }

    /// Returns the log target as a module path, such as `sojourn_node::replication`.
    #[must_use]
    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.utf8_buffer.split_at(self.len).0) {
            Ok(target) => target,
            // The buffer contains only text that was split at an ASCII character.
            Err(_) => unreachable!(),
        }
    }
}

#[doc(hidden)]
#[macro_export]
macro_rules! log_event {
    ($level:ident, $($arguments:tt)*) => {{
        const TARGET: &$crate::telemetry::LogTarget = &$crate::telemetry::LogTarget::new(module_path!());
        $crate::telemetry::tracing::$level!(target: TARGET.as_str(), $($arguments)*)
    }};
}

/// Logs like [`tracing::trace!`], but uses the calling module's public path, such as
/// `sojourn_node::replication`, as the log target.
#[macro_export]
macro_rules! trace {
    ($($arguments:tt)*) => { $crate::log_event!(trace, $($arguments)*) };
}

/// Logs like [`tracing::debug!`], but uses the calling module's public path, such as
/// `sojourn_node::replication`, as the log target.
#[macro_export]
macro_rules! debug {
    ($($arguments:tt)*) => { $crate::log_event!(debug, $($arguments)*) };
}

/// Logs like [`tracing::info!`], but uses the calling module's public path, such as
/// `sojourn_node::replication`, as the log target.
#[macro_export]
macro_rules! info {
    ($($arguments:tt)*) => { $crate::log_event!(info, $($arguments)*) };
}

/// Logs like [`tracing::warn!`], but uses the calling module's public path, such as
/// `sojourn_node::replication`, as the log target.
#[macro_export]
macro_rules! warn {
    ($($arguments:tt)*) => { $crate::log_event!(warn, $($arguments)*) };
}

/// Logs like [`tracing::error!`], but uses the calling module's public path, such as
/// `sojourn_node::replication`, as the log target.
#[macro_export]
macro_rules! error {
    ($($arguments:tt)*) => { $crate::log_event!(error, $($arguments)*) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_public_paths_of_the_node_crate() {
        for (module_path, target) in [
            ("sojourn_replication::driver::link", "sojourn_node::replication::driver::link"),
            ("sojourn_membership", "sojourn_node::membership"),
            ("sojourn_grpc::feed", "sojourn_node::api::feed"),
            ("sojourn_storage::engine::log", "sojourn_node::engine::log"),
        ] {
            assert_eq!(LogTarget::new(module_path).as_str(), target);
        }
    }
}
