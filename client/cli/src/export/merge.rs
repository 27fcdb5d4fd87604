//! Reads a namespace's export files together, and merges the versions of each key.
//!
//! Every file has the global partition first, and is otherwise sorted by key, whatever its cluster's partition count.

use std::collections::BTreeMap;

use bytes::Bytes;
use sojourn_client::export_types::{ExportedRecord, ImportResponse};
use sojourn_node::internal::model::versions::{MergedVersions, Version};
use sojourn_node::internal::service::shards::ROOT_LINK_SET;
use sojourn_node::session::{DecodeLimits, Session, SessionState};
use sojourn_node::status::REVOKE_REASON_NAMESPACE_LOGOUT;
use sojourn_toolkit::error::CliError;

use super::key::ExportEncryptionKey;
use super::read::{RecordReader, VerifiedExportFile};

/// The key prefix of the global partition, which has the policy and each user's logins and logouts.
const GLOBAL_KEY_PREFIX: [u8; 2] = [0xff; 2];

/// When a key is imported. Each stage completes before the next starts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// Policies, logouts and tombstones, so that an ended session never becomes valid, even briefly.
    Endings,
    Sessions,
    /// Nodes expire a shard that its key does not refer to.
    Shards,
}

/// One key across all files.
pub(super) struct MergedKey {
    pub(super) stage: Stage,
    /// The merged state of a record in the global partition.
    pub(super) global_state: Option<Session>,
    /// The versions to import, newest first, each with the index of its file.
    pub(super) needed: Vec<(usize, ExportedRecord)>,
    /// Counts the other versions.
    pub(super) superseded: ImportResponse,
    pub(super) version_count: usize,
}

pub(super) struct MergingReader<'a> {
    files: &'a [&'a VerifiedExportFile],
    readers: Vec<RecordReader<'a>>,
    /// Each file's next record, by whether it is outside the global partition, its key, and the file's index.
    heads: BTreeMap<(bool, Bytes), BTreeMap<usize, ExportedRecord>>,
}

impl<'a> MergingReader<'a> {
    /// `files` must be sorted newest first.
    pub(super) fn open(
        files: &'a [&'a VerifiedExportFile],
        key: &ExportEncryptionKey,
    ) -> Result<Self, CliError> {
        let readers =
            files.iter().map(|file| RecordReader::open(&file.path, key)).collect::<Result<_, _>>()?;
        let mut reader = Self { files, readers, heads: BTreeMap::new() };
        (0..files.len()).try_for_each(|file| reader.advance(file))?;
        Ok(reader)
    }

    pub(super) fn next_key(&mut self) -> Result<Option<MergedKey>, CliError> {
        let Some(((is_session, _), versions)) = self.heads.pop_first() else { return Ok(None) };
        let mut merged = MergedVersions::new(is_session);
        for (&file, record) in &versions {
            merged.add(file, decode(self.files[file], record)?);
            self.advance(file)?;
        }
        let version_count = versions.len();
        let (needed, others): (Vec<_>, Vec<_>) =
            versions.into_iter().partition(|(file, _)| merged.needed().contains(file));
        let state = merged.into_state();
        let has_ended = needed.iter().all(|(_, record)| record.is_tombstone);
        let mut superseded = ImportResponse::default();
        for (_, record) in others {
            match state.as_ref().map(|it| &it.root) {
                _ if record.is_tombstone => superseded.tombstones += 1,
                Some(SessionState::Revoked(revocation)) => {
                    superseded.ended += 1;
                    superseded.ended_with_namespace +=
                        u64::from(*revocation.reason == *REVOKE_REASON_NAMESPACE_LOGOUT);
                }
                _ if has_ended => superseded.expired += 1,
                _ => superseded.unchanged += 1,
            }
        }
        let stage = match state.as_ref().and_then(Session::body) {
            _ if has_ended || !is_session => Stage::Endings,
            Some(body) if body.sets.contains_key(ROOT_LINK_SET) => Stage::Shards,
            _ => Stage::Sessions,
        };
        Ok(Some(MergedKey {
            stage,
            global_state: state.filter(|_| !is_session),
            needed,
            superseded,
            version_count,
        }))
    }

    fn advance(&mut self, file: usize) -> Result<(), CliError> {
        if let Some(record) = self.readers[file].next_record()? {
            let position = (!record.key.starts_with(&GLOBAL_KEY_PREFIX), record.key.clone());
            self.heads.entry(position).or_default().insert(file, record);
        }
        Ok(())
    }
}

fn decode(file: &VerifiedExportFile, record: &ExportedRecord) -> Result<Version, CliError> {
    let state = Session::decode(&record.state, &DecodeLimits::default()).ok();
    let version = state.and_then(|state| Version::new(state, file.header.lineage[..].try_into().ok()?));
    version.ok_or_else(|| {
        CliError::Other(format!(
            "cannot import {}: it has a record that this release cannot read; upgrade the `sojourn` binary",
            file.path.display()
        ))
    })
}
