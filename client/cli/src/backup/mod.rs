//! `sojourn backup` and `sojourn restore`. A backup is a directory with one export for each namespace, and a manifest.

mod create;
mod manifest;
mod restore;
mod sources;

pub(crate) use self::create::create_backup;
pub(crate) use self::restore::restore_backups;
