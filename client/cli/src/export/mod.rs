//! Reads and writes export files, which consist of a plaintext header followed by encrypted chunks of
//! records.

mod cipher;
mod error;
mod file;
mod import;
mod key;
mod merge;
mod plan;
mod read;
#[cfg(test)]
mod tests;
mod write;

pub(crate) use self::error::export_file_error_to_cli_error;
pub(crate) use self::import::{LOGOUTS_AFTER_EXPORT_WARNING, import_files, report_import_counts};
pub(crate) use self::key::{ExportEncryptionKey, read_export_key};
pub(crate) use self::plan::plan_import;
pub(crate) use self::read::VerifiedExportFile;
pub(crate) use self::write::{ExportSummary, export_namespace};
