//! `sojourn backup` and `sojourn restore`. A backup is a directory with one export for each namespace, and a manifest.
//!
//! Both commands work on local files. Only `store` knows whether the backups are kept in a directory or in a bucket.

mod access_rules;
mod cluster_info;
mod create;
mod manifest;
mod restore;
mod retention;
mod sources;
mod store;

pub(crate) use self::create::create_backup;
pub(crate) use self::restore::restore_backups;
