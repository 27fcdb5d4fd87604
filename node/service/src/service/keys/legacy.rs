//! Finds Redis keys that were stored in data format 5.
//!
//! Format 5 created a new, numbered session each time that a deleted or expired key was written again. Such a
//! session is called a *legacy record* here, and number 0 is the key's *base record*. A live key stays in its
//! legacy record until it is deleted or expires, because copying it could race with a logout. The next write
//! then starts a new generation in the base record.

use std::sync::Arc;

use sojourn_base::status::Failure;
use sojourn_model::session::{RedisKeyGeneration, SessionView};

use super::key_state::{OldFormatRecord, OldFormatRecordSearchResult, TransactionKeyState};
use super::record::record_version;
use super::{RedisKeyService, RedisKeyStatus, name};
use crate::coordinator::{Deadline, RedisKeyPolicy};

/// The maximum number of records for one Redis key in the legacy data format (version 5). That format created
/// a new, numbered record each time that a deleted or expired key was written again.
const OLD_FORMAT_RECORDS_PER_KEY_MAX: u32 = 1 << 20;

impl RedisKeyService {
    /// Finds the record that currently stores a Redis key, and saves the result in `key_state`. The legacy
    /// data format (version 5) created a new, numbered record each time that a deleted or expired key was
    /// written again.
    ///
    /// If the key is not live in any record, selects its base record for the next write.
    pub(super) async fn resolve_old_format_record(
        &self,
        namespace: &Arc<str>,
        key_state: &mut TransactionKeyState,
        policy: &RedisKeyPolicy,
        deadline: Deadline,
    ) -> Result<(), Failure> {
        let find =
            |number| self.read_old_format_record(namespace, &key_state.key_name, number, policy, deadline);
        let resolution = |number, found: &OldFormatRecord| OldFormatRecordSearchResult {
            key_recreation_count: number,
            found_record_hash: record_version(&found.encoded_record),
            status_if_no_record_is_live: None,
        };
        let base = find(0).await?;
        if !base.has_ended {
            (key_state.record_key, key_state.old_format_record_search) =
                (base.record_key, Some(resolution(0, &base)));
            return Ok(());
        }
        // A key's legacy records end in order. Double the number until a record has not ended, and then use a
        // binary search to find the first such record.
        let mut last_status = base.status;
        let mut highest_ended = 0;
        let mut upper_bound: Option<(u32, OldFormatRecord)> = None;
        let (number, found) = loop {
            let probe = match upper_bound.take_if(|(number, _)| *number == highest_ended + 1) {
                Some(upper_bound) => break upper_bound,
                None => upper_bound
                    .as_ref()
                    .map_or((2 * highest_ended).max(1), |(number, _)| highest_ended.midpoint(*number)),
            };
            let found = find(probe).await?;
            match found.has_ended {
                true if probe >= OLD_FORMAT_RECORDS_PER_KEY_MAX && upper_bound.is_none() => {
                    break (probe, OldFormatRecord { status: RedisKeyStatus::NoRecord, ..found });
                }
                true => (highest_ended, last_status) = (probe, found.status),
                false => upper_bound = Some((probe, found)),
            }
        };
        let status_if_no_record_is_live = Some(last_status);
        (key_state.record_key, key_state.old_format_record_search) = match found.status {
            RedisKeyStatus::NoRecord => (
                base.record_key,
                Some(OldFormatRecordSearchResult { status_if_no_record_is_live, ..resolution(0, &base) }),
            ),
            _ => (found.record_key, Some(resolution(number, &found))),
        };
        Ok(())
    }

    /// Reads one record of the Redis key `name` in the old data format (version 5). That format started a new
    /// record each time that the key was recreated, and `record_number` selects one of them.
    async fn read_old_format_record(
        &self,
        namespace: &Arc<str>,
        name: &[u8],
        record_number: u32,
        policy: &RedisKeyPolicy,
        deadline: Deadline,
    ) -> Result<OldFormatRecord, Failure> {
        let id = name::session_id_in_data_format_v5(name, record_number);
        let (record_key, encoded_record) = self.read_record_by_id(namespace, &id, deadline).await?;
        if encoded_record.is_empty() {
            return Ok(OldFormatRecord {
                record_key,
                encoded_record,
                status: RedisKeyStatus::NoRecord,
                has_ended: false,
            });
        }
        let now_ms = self.coordinator.engine.trusted_wall_ms()?;
        let status = self.coordinator.load_key_status(record_key, &encoded_record, policy, now_ms).await?;
        let view = SessionView::open(&encoded_record, &self.coordinator.decode_limits)?;
        let has_ended = view.redis_key_generation() == RedisKeyGeneration::NONE
            && !matches!(status, RedisKeyStatus::Live { .. });
        Ok(OldFormatRecord { record_key, encoded_record, status, has_ended })
    }
}
