//! PURE. What a checkpoint stores for a partition as a whole.
//!
//! Version 1 (1 byte), version vectors, digest (its lower and its upper 64 bits as two numbers),
//! number of records, 1 if the digest must be computed again (else 0), number and keys of partial
//! records, writes that records hold ahead of the log. Numbers are LEB128.
//!
//! Version 3 continues with the floors of retired origins and their last sequence numbers.
//!
//! For a partition that was released and is not yet cleared from the disk: version 2 (1 byte), and
//! the number of the first log block whose entries of the partition count.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use sojourn_model::session::Key;

use super::ahead_of_log::AheadOfLog;
use super::vectors::Vectors;
use crate::engine::codec::{Malformed, Reader, put_number};
use crate::engine::digest::PartitionDigest;

const WITHOUT_RETIRED: u8 = 1;
const RELEASED: u8 = 2;
const VERSION: u8 = 3;

/// A partition as the disk describes it.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::engine) enum StoredPartition {
    Held(Box<Metadata>),
    /// The partition was released, and the disk may still hold some of it (see `cleanup::release`).
    Released {
        before_block: u64,
    },
}

/// The marker that stands for a released partition.
pub(in crate::engine) fn released(before_block: u64) -> Vec<u8> {
    let mut out = vec![RELEASED];
    put_number(&mut out, before_block);
    out
}

/// Written in one batch with the records that it describes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::engine) struct Metadata {
    pub(in crate::engine) vectors: Vectors,
    pub(in crate::engine) digest: PartitionDigest,
    pub(in crate::engine) recount: bool,
    pub(in crate::engine) partial: BTreeSet<Key>,
    pub(in crate::engine) ahead_of_log: AheadOfLog,
}

impl Metadata {
    pub(in crate::engine) fn encode(
        vectors: &Vectors,
        digest: PartitionDigest,
        recount: bool,
        partial: &BTreeSet<Key>,
        ahead_of_log: &AheadOfLog,
        now: Duration,
    ) -> Vec<u8> {
        let mut out = vec![VERSION];
        vectors.encode(&mut out);
        put_number(&mut out, digest.digest as u64);
        put_number(&mut out, (digest.digest >> 64) as u64);
        put_number(&mut out, digest.records);
        out.push(u8::from(recount));
        put_number(&mut out, partial.len() as u64);
        for key in partial {
            out.extend_from_slice(&key.0);
        }
        ahead_of_log.encode(vectors.contiguous(), now, &mut out);
        vectors.encode_retired(&mut out);
        out
    }

    /// Decodes what [`Self::encode`] or [`released`] wrote.
    ///
    /// # Errors
    /// [`Malformed`] if neither can have written these bytes.
    pub(in crate::engine) fn decode(bytes: Vec<u8>) -> Result<StoredPartition, Malformed> {
        let mut reader = Reader::new(Bytes::from(bytes));
        let version = reader.byte()?;
        match version {
            VERSION | WITHOUT_RETIRED => {}
            RELEASED => {
                let before_block = reader.number()?;
                return if reader.is_empty() {
                    Ok(StoredPartition::Released { before_block })
                } else {
                    Err(Malformed)
                };
            }
            _ => return Err(Malformed),
        }
        let mut vectors = Vectors::decode(&mut reader)?;
        let (low, high) = (reader.number()?, reader.number()?);
        let records = reader.number()?;
        let digest = PartitionDigest { digest: u128::from(high) << 64 | u128::from(low), records };
        let recount = reader.byte()? != 0;
        let mut partial = BTreeSet::new();
        for _ in 0..reader.number()? {
            partial.insert(reader.key()?);
        }
        let ahead_of_log = AheadOfLog::decode(&mut reader)?;
        if version == VERSION {
            vectors.decode_retired(&mut reader)?;
        }
        if !reader.is_empty() {
            return Err(Malformed);
        }
        Ok(StoredPartition::Held(Box::new(Self { vectors, digest, recount, partial, ahead_of_log })))
    }
}
