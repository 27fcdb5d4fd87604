//! Unstable. What only Sojourn's own crates may use. No release freezes it.

pub use crate::engine::feeds::Feeds;
pub use crate::engine::feeds::catch_up::{CatchUpPage, WantedWrites};
pub use crate::engine::health::HealthMonitor;
pub use crate::engine::maintenance::Maintenance;
pub use crate::engine::write::staged::PublishOptions;
pub use crate::store::encryption::StoreKeys;
pub use crate::store::faulty_disk::{drop_cached_pages, is_device_error};
pub use crate::store::format::{PREVIOUS_DATA_FORMAT, read_cluster_record, save_cluster_record};
pub use crate::store::incremental::{BatchParts, PurgeProgress};
pub use crate::store::revoked_certificates::{read_revoked_certificates, save_revoked_certificates};
pub use crate::store::sled_store::full_disk::LOG_FREE_BYTES_MIN;
pub use crate::store::space::DiskSpace;
