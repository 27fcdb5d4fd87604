//! Reads and writes export files, which consist of a plaintext header followed by encrypted chunks of
//! records.

mod error;
mod file;
mod import;
mod key;
mod seal;
#[cfg(test)]
mod tests;
mod write;

pub(crate) use self::error::of_file;
pub(crate) use self::import::{CheckedFile, LATER_LOGOUTS, import_files, show_counts};
pub(crate) use self::key::{ExportKey, read_key};
pub(crate) use self::write::{Exported, export_one};
