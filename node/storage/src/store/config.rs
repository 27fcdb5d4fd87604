//! The store's settings.

use serde::{Deserialize, Serialize};

use super::StoreError;

/// The settings for the database's page cache and compaction.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StoreConfig {
    /// The size of the database's page cache, in bytes. The minimum is 1 MiB, and the default is 8 MiB. It
    /// can be small because the engine has its own record cache.
    pub cache_bytes: u64,
    /// The ratio of the database's size on disk to the size of its current keys and values, above which a
    /// compaction starts. The minimum is 1.5, and the default is 2.5.
    pub compaction_ratio_max: f64,
    /// The disk usage below which no compaction starts, in bytes. The default is 64 MiB.
    pub compaction_bytes_min: u64,
    /// The number of bytes that a compaction copies in one step. Writes are blocked during each step. The
    /// allowed range is 4 KiB to 64 MiB, and the default is 64 KiB.
    pub compaction_step_bytes: u64,
    /// How often to check whether a compaction is needed, in milliseconds. The minimum is 100, and the
    /// default is 10,000.
    pub compaction_check_interval_ms: u64,
}

impl Default for StoreConfig {
    fn default() -> Self {
        Self {
            cache_bytes: 8 << 20,
            compaction_ratio_max: 2.5,
            compaction_bytes_min: 64 << 20,
            compaction_step_bytes: 64 << 10,
            compaction_check_interval_ms: 10_000,
        }
    }
}

impl StoreConfig {
    /// Checks that all settings are in range. The error names the invalid setting and its allowed range.
    pub fn validate(&self) -> Result<(), StoreError> {
        let reject = |detail: String| Err(StoreError::Unusable { detail });
        if self.cache_bytes < 1 << 20 {
            return reject(format!("store.cache_bytes is {}; allowed: 1048576 or more", self.cache_bytes));
        }
        if !(self.compaction_ratio_max >= 1.5 && self.compaction_ratio_max.is_finite()) {
            let value = self.compaction_ratio_max;
            return reject(format!("store.compaction_ratio_max is {value}; allowed: 1.5 or more"));
        }
        if !(4 << 10..=64 << 20).contains(&self.compaction_step_bytes) {
            let value = self.compaction_step_bytes;
            return reject(format!("store.compaction_step_bytes is {value}; allowed: 4096 to 67108864"));
        }
        if self.compaction_check_interval_ms < 100 {
            let value = self.compaction_check_interval_ms;
            return reject(format!("store.compaction_check_interval_ms is {value}; allowed: 100 or more"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validation_error_names_the_invalid_setting() {
        assert!(StoreConfig::default().validate().is_ok());
        let default = StoreConfig::default;
        for (wrong, name) in [
            (StoreConfig { cache_bytes: 1, ..default() }, "cache_bytes"),
            (StoreConfig { compaction_ratio_max: 1.0, ..default() }, "compaction_ratio_max"),
            (StoreConfig { compaction_ratio_max: f64::NAN, ..default() }, "compaction_ratio_max"),
            (StoreConfig { compaction_step_bytes: 0, ..default() }, "compaction_step_bytes"),
            (StoreConfig { compaction_check_interval_ms: 0, ..default() }, "compaction_check_interval_ms"),
        ] {
            let error = wrong.validate().unwrap_err().to_string();
            assert!(error.contains(name) && error.contains("allowed"), "{error}");
        }
    }

    #[test]
    fn accepts_omitted_settings_and_rejects_unknown_ones() {
        let config: StoreConfig = toml::from_str("cache_bytes = 2000000").unwrap();
        assert_eq!(config, StoreConfig { cache_bytes: 2_000_000, ..StoreConfig::default() });
        assert!(toml::from_str::<StoreConfig>("cache_byte = 1").is_err());
    }
}
