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
/// Version 2 adds access rules. A manifest without them has version 1, which older releases can restore.
const MANIFEST_FORMAT_VERSION: u32 = 2;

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
    /// The encrypted access rules, in Base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) access_rules: Option<String>,
    /// `None` if an older release created the backup. It is stored in [`SignedManifest::scope`].
    #[serde(skip)]
    pub(super) scope: Option<BackupScope>,
}

/// What a backup covers. Retention compares only backups with the same scope.
#[derive(Clone, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct BackupScope {
    /// Distinguishes the cluster from earlier and later ones with the same cluster ID and keys.
    pub(super) lineage: String,
    pub(super) has_all_namespaces: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ManifestError {
    #[error("{0}")]
    Malformed(#[from] serde_json::Error),
    #[error("unsupported manifest version {0}; this release reads up to version {MANIFEST_FORMAT_VERSION}")]
    UnsupportedVersion(u32),
    #[error("the manifest was modified, or the backup was created with another key file")]
    WrongMac,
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
    /// Older releases compute `mac` from the fields that they know, so the scope has a separate MAC.
    scope: Option<BackupScope>,
    /// Authenticates the manifest together with its scope.
    #[serde(default)]
    scope_mac: String,
}

impl BackupManifest {
    pub(super) fn write_signed(&self, dir: &Path, key: &ExportEncryptionKey) -> Result<(), CliError> {
        let path = dir.join(MANIFEST_FILE_NAME);
        let write = || {
            let signed = SignedManifest {
                version: if self.access_rules.is_some() { MANIFEST_FORMAT_VERSION } else { 1 },
                manifest: self,
                mac: compute_mac(self, key)?.to_string(),
                scope: self.scope.clone(),
                scope_mac: compute_mac(&(self, &self.scope), key)?.to_string(),
            };
            let mut file = File::create_new(&path)?;
            file.write_all(&serde_json::to_vec_pretty(&signed)?)?;
            file.sync_all()
        };
        write().map_err(|error| CliError::from_file_error("cannot write", &path, error))
    }

    /// Parses and authenticates a manifest.
    pub(super) fn parse(text: &str, key: &ExportEncryptionKey) -> Result<Self, ManifestError> {
        // Parse the body as untyped JSON first, so that a newer format is reported as an unsupported version.
        let signed: SignedManifest<serde_json::Value> = serde_json::from_str(text)?;
        if !(1..=MANIFEST_FORMAT_VERSION).contains(&signed.version) {
            return Err(ManifestError::UnsupportedVersion(signed.version));
        }
        let manifest = Self { scope: signed.scope, ..Self::deserialize(signed.manifest)? };
        verify_mac(&manifest, &signed.mac, key)?;
        if manifest.scope.is_some() {
            verify_mac(&(&manifest, &manifest.scope), &signed.scope_mac, key)?;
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
}

fn compute_mac(value: &impl Serialize, key: &ExportEncryptionKey) -> serde_json::Result<blake3::Hash> {
    Ok(key.compute_manifest_mac(&serde_json::to_vec(value)?))
}

fn verify_mac(value: &impl Serialize, mac: &str, key: &ExportEncryptionKey) -> Result<(), ManifestError> {
    let is_valid = blake3::Hash::from_hex(mac).ok() == Some(compute_mac(value, key)?);
    if is_valid { Ok(()) } else { Err(ManifestError::WrongMac) }
}

pub(super) fn file_checksum(path: &Path) -> Result<String, CliError> {
    let hash = File::open(path).and_then(|file| Ok(blake3::Hasher::new().update_reader(file)?.finalize()));
    hash.map(|hash| hash.to_string()).map_err(|error| CliError::from_file_error("cannot read", path, error))
}
