//! The backup manifest. It lists the backup's files and their checksums, so that a missing or replaced file
//! is detected.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::Path;

use serde::{Deserialize, Serialize};
use sojourn_toolkit::error::CliError;

use crate::export::ExportEncryptionKey;

pub(super) const MANIFEST_FILE_NAME: &str = "manifest.json";
const MANIFEST_FORMAT_VERSION: u32 = 1;

/// Describes a backup: the cluster that it came from, when it was taken, and its files.
#[derive(Deserialize, Serialize)]
pub(super) struct BackupManifest {
    pub(super) cluster_id: String,
    /// When the backup started, in milliseconds since the Unix epoch.
    pub(super) began_at_ms: u64,
    /// When the backup finished, in milliseconds since the Unix epoch.
    pub(super) finished_at_ms: u64,
    /// For each region, the Unix time in milliseconds up to which the backup contains all of that region's
    /// logouts. The time is `None` if the nodes could not report it.
    #[serde(rename = "logouts_until_ms")]
    pub(super) logouts_included_until_ms_by_region: BTreeMap<String, Option<u64>>,
    pub(super) files: Vec<ManifestEntry>,
}

#[derive(Deserialize, Serialize)]
pub(super) struct ManifestEntry {
    pub(super) namespace: String,
    /// The name of the export file in the backup directory.
    pub(super) name: String,
    /// The number of records in the file, excluding tombstones.
    #[serde(rename = "records")]
    pub(super) record_count: u64,
    pub(super) tombstones: u64,
    /// The BLAKE3 checksum of the file, in hexadecimal.
    #[serde(rename = "blake3")]
    pub(super) blake3_checksum: String,
}

#[derive(Deserialize, Serialize)]
struct SignedManifest<M> {
    version: u32,
    /// The backup's manifest, which the `mac` field authenticates.
    #[serde(rename = "backup")]
    manifest: M,
    /// The message authentication code (MAC) of the manifest, in hexadecimal. It is computed over compact
    /// JSON, so line endings and indentation do not affect it.
    mac: String,
}

impl BackupManifest {
    pub(super) fn write_signed(&self, dir: &Path, key: &ExportEncryptionKey) -> Result<(), CliError> {
        let path = dir.join(MANIFEST_FILE_NAME);
        let write = || {
            let signed = SignedManifest {
                version: MANIFEST_FORMAT_VERSION,
                manifest: self,
                mac: self.compute_mac(key)?.to_string(),
            };
            let mut file = File::create_new(&path)?;
            file.write_all(&serde_json::to_vec_pretty(&signed)?)?;
            file.sync_all()
        };
        write().map_err(|error| CliError::from_file_error("cannot write", &path, error))
    }

    /// Reads the manifest in `dir`, and verifies its MAC and the checksum of every file that it lists.
    pub(super) fn read_and_verify(dir: &Path, key: &ExportEncryptionKey) -> Result<Self, CliError> {
        let path = dir.join(MANIFEST_FILE_NAME);
        let invalid_manifest =
            |problem: String| CliError::Other(format!("cannot use {}: {problem}", path.display()));
        let text = sojourn_files::text::read(&path)
            .map_err(|error| CliError::from_file_error("cannot read", &path, error))?;
        // Parse the body as untyped JSON first, so that a newer format is reported as an unsupported version.
        let signed: SignedManifest<serde_json::Value> =
            serde_json::from_str(&text).map_err(|error| invalid_manifest(error.to_string()))?;
        if signed.version != MANIFEST_FORMAT_VERSION {
            return Err(invalid_manifest(format!(
                "unsupported manifest version {}; this release reads version {MANIFEST_FORMAT_VERSION}",
                signed.version
            )));
        }
        let manifest =
            Self::deserialize(signed.manifest).map_err(|error| invalid_manifest(error.to_string()))?;
        if blake3::Hash::from_hex(&signed.mac).ok()
            != Some(manifest.compute_mac(key).map_err(|error| invalid_manifest(error.to_string()))?)
        {
            return Err(invalid_manifest(
                "the manifest was modified, or the backup was created with another key file".into(),
            ));
        }
        for file in &manifest.files {
            if file_checksum(&dir.join(&file.name))? != file.blake3_checksum {
                return Err(invalid_manifest(format!(
                    "{} is corrupt or belongs to another backup",
                    file.name
                )));
            }
        }
        Ok(manifest)
    }

    /// Returns the Unix time in milliseconds up to which the backup contains the logouts of all regions, or
    /// `None` if that is unknown for any region.
    pub(super) fn includes_all_logouts_until_ms(&self) -> Option<u64> {
        self.logouts_included_until_ms_by_region
            .values()
            .try_fold(self.began_at_ms, |until_ms, region| Some(until_ms.min((*region)?)))
    }

    fn compute_mac(&self, key: &ExportEncryptionKey) -> serde_json::Result<blake3::Hash> {
        Ok(key.compute_manifest_mac(&serde_json::to_vec(self)?))
    }
}

pub(super) fn file_checksum(path: &Path) -> Result<String, CliError> {
    let hash = File::open(path).and_then(|file| Ok(blake3::Hasher::new().update_reader(file)?.finalize()));
    hash.map(|hash| hash.to_string()).map_err(|error| CliError::from_file_error("cannot read", path, error))
}
