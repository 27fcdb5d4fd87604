//! The manifest says which files make up a backup, so that a missing or exchanged one is noticed.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::path::Path;

use serde::{Deserialize, Serialize};
use sojourn_toolkit::error::CliError;

use crate::export::ExportKey;

pub(super) const FILE_NAME: &str = "manifest.json";
const VERSION: u32 = 1;

#[derive(Deserialize, Serialize)]
pub(super) struct Manifest {
    pub(super) cluster_id: String,
    /// In milliseconds since the Unix epoch, as all times here.
    pub(super) began_at_ms: u64,
    pub(super) finished_at_ms: u64,
    /// By region, until when the backup has all its logouts; none if the nodes could not tell.
    pub(super) logouts_until_ms: BTreeMap<String, Option<u64>>,
    pub(super) files: Vec<ListedFile>,
}

#[derive(Deserialize, Serialize)]
pub(super) struct ListedFile {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) records: u64,
    pub(super) tombstones: u64,
    pub(super) blake3: String,
}

#[derive(Deserialize, Serialize)]
struct Signed<M> {
    version: u32,
    backup: M,
    /// Of `backup` as compact JSON, so that line endings and indentation do not matter.
    mac: String,
}

impl Manifest {
    pub(super) fn write(&self, dir: &Path, key: &ExportKey) -> Result<(), CliError> {
        let path = dir.join(FILE_NAME);
        let write = || {
            let signed = Signed { version: VERSION, backup: self, mac: self.mac(key)?.to_string() };
            let mut file = File::create_new(&path)?;
            file.write_all(&serde_json::to_vec_pretty(&signed)?)?;
            file.sync_all()
        };
        write().map_err(|error| CliError::file("cannot write", &path, error))
    }

    /// Reads a manifest, and checks it and the checksums of its files.
    pub(super) fn read(dir: &Path, key: &ExportKey) -> Result<Self, CliError> {
        let path = dir.join(FILE_NAME);
        let unusable = |why: String| CliError::Failed(format!("cannot use {}: {why}", path.display()));
        let text =
            sojourn_files::text::read(&path).map_err(|error| CliError::file("cannot read", &path, error))?;
        let signed: Signed<serde_json::Value> =
            serde_json::from_str(&text).map_err(|error| unusable(error.to_string()))?;
        if signed.version != VERSION {
            return Err(unusable(format!(
                "unsupported manifest version {}; this release reads version {VERSION}",
                signed.version
            )));
        }
        let manifest = Self::deserialize(signed.backup).map_err(|error| unusable(error.to_string()))?;
        if blake3::Hash::from_hex(&signed.mac).ok()
            != Some(manifest.mac(key).map_err(|error| unusable(error.to_string()))?)
        {
            return Err(unusable(
                "the manifest was modified, or the backup was created with another key file".into(),
            ));
        }
        for file in &manifest.files {
            if checksum(&dir.join(&file.name))? != file.blake3 {
                return Err(unusable(format!("{} is corrupt or belongs to another backup", file.name)));
            }
        }
        Ok(manifest)
    }

    /// Until when the backup has the logouts of all regions; none if that is not known.
    pub(super) fn all_logouts_until_ms(&self) -> Option<u64> {
        self.logouts_until_ms
            .values()
            .try_fold(self.began_at_ms, |until_ms, region| Some(until_ms.min((*region)?)))
    }

    fn mac(&self, key: &ExportKey) -> serde_json::Result<blake3::Hash> {
        Ok(key.manifest_mac(&serde_json::to_vec(self)?))
    }
}

pub(super) fn checksum(path: &Path) -> Result<String, CliError> {
    let hash = File::open(path).and_then(|file| Ok(blake3::Hasher::new().update_reader(file)?.finalize()));
    hash.map(|hash| hash.to_string()).map_err(|error| CliError::file("cannot read", path, error))
}
