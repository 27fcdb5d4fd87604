//! Checks whether a command would be rejected, for callers that must do other work before they execute it.

use sojourn_model::command::Command;
use sojourn_model::session::hlc::timestamp_from_wall_ms;
use sojourn_model::session::{Dot, Key, Stamp, UndecodedSessionFieldCounts};
use sojourn_model::step::StepContext;
use sojourn_model::validate::limits::check_encoded_size;

use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::partition::idempotency::IdempotencyCache;

use super::ExecuteOptions;

impl Engine {
    /// Checks whether [`Self::execute`] would currently reject a command, without changing anything. A
    /// concurrent write can still cause the command to be rejected later.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::execute`].
    pub async fn dry_run_command(
        &self,
        key: Key,
        command: &Command,
        options: &ExecuteOptions,
    ) -> Result<(), EngineError> {
        let record = if options.is_new_key { None } else { self.read(key).await? };
        let shared = &self.shared;
        let now_ms = self.trusted_wall_ms()?;
        let (partition, cell) = shared.partition_cell_for_key(&key)?;
        let origin = self.origin();
        let request_hash =
            options.idempotency_key.as_ref().map(|retry_key| IdempotencyCache::hash_request(&key, retry_key));
        let (is_duplicate, last_seq) = {
            let mut state = cell.state.lock();
            (
                request_hash.is_some_and(|request_hash| {
                    state.idempotency_cache.find_outcome(request_hash, now_ms).is_some()
                }),
                state.last_assigned_seq(&origin),
            )
        };
        if is_duplicate {
            return Ok(());
        }
        // The step needs an unused dot and timestamp. Neither is reserved, because the result is discarded.
        let dot = Dot { origin, seq: last_seq + 1 };
        let stamp = Stamp { hlc: self.highest_timestamp().max(timestamp_from_wall_ms(now_ms)) + 1, origin };
        let limits = options.limits.as_deref().unwrap_or(shared.config.limits_for_partition(partition));
        let shown = options.shown;
        let unread = UndecodedSessionFieldCounts::default();
        let ctx = StepContext { dot, stamp, now_ms, shown, limits, unread };
        let (_, state) =
            shared.evaluate_command(record.as_ref().map(|record| &record.state), command, &ctx)?;
        Ok(check_encoded_size(state.len(), limits)?)
    }
}
