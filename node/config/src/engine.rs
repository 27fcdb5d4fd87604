//! The `[engine]` section of the configuration.

use sojourn_storage::engine::EngineConfig;

use crate::section::section;

pub(crate) const DAY_MS: u64 = 86_400_000;

section! {
    /// Settings for memory use, the replication log and checkpoints.
    EngineSettings extends EngineConfig {
        /// How long log entries, and overwritten or removed data, may stay on a node.
        log_age_ms_max: u64 = 7 * DAY_MS,
        /// The size limit for the log on disk. Without one, the log may outgrow its default size.
        log_disk_bytes_max: Option<u64> = None,
    }
}

impl EngineSettings {
    /// Returns the settings that the engine opens with.
    #[must_use]
    pub fn to_config(&self) -> EngineConfig {
        let log_disk_bytes_max = self.log_disk_bytes_max.unwrap_or(self.released.log_disk_bytes_max);
        EngineConfig { log_disk_bytes_max, ..self.released.clone() }
    }
}
