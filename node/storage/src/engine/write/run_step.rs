//! Computes the record that a command produces. Most commands affect only a few fields, so they run on an
//! excerpt of the record, with the same result as on the whole session.

use bytes::Bytes;
use sojourn_model::command::Command;
use sojourn_model::session::codec::excerpt;
use sojourn_model::step::{SessionCommandError, StepContext, StepOutput, step};

use crate::engine::disk::corrupt_record_error;
use crate::engine::error::EngineError;
use crate::engine::shared::EngineShared;

impl EngineShared {
    /// Computes the effect of a command on a record, without storing it. `old_record` is `None` if the record
    /// does not exist. Returns the command's output and the new encoded record, or the old record if nothing
    /// changed. The session in the output may have only the fields that the command accessed.
    pub(super) fn evaluate_command(
        &self,
        old_record: Option<&Bytes>,
        command: &Command,
        ctx: &StepContext<'_>,
    ) -> Result<(StepOutput, Bytes), EngineError> {
        let excerpt_result = self.evaluate_command_on_accessed_fields(old_record, command, ctx).transpose();
        if self.config.verify_excerpts
            && let Some(excerpt_result) = &excerpt_result
        {
            let is_same =
                match (excerpt_result, self.evaluate_command_on_whole_session(old_record, command, ctx)) {
                    (Ok((from_excerpt, record)), Ok((from_whole, whole))) => {
                        (&from_excerpt.fragment, &from_excerpt.reply, record)
                            == (&from_whole.fragment, &from_whole.reply, &whole)
                    }
                    (Err(from_excerpt), Err(from_whole)) => {
                        from_excerpt.to_string() == from_whole.to_string()
                    }
                    _ => false,
                };
            assert!(is_same, "changing an excerpt differs from changing the whole session");
        }
        excerpt_result.unwrap_or_else(|| self.evaluate_command_on_whole_session(old_record, command, ctx))
    }

    /// Runs a command on the fully decoded session, to verify the fast path that patches a record's bytes.
    /// Returns the new encoded record and the encoded change, or `None` if the command fails or changes
    /// nothing.
    pub(super) fn recompute_write_for_verification(
        &self,
        old_record: &Bytes,
        command: &Command,
        ctx: &StepContext<'_>,
    ) -> Option<(Bytes, Bytes)> {
        let (step, record) = self.evaluate_command_on_whole_session(Some(old_record), command, ctx).ok()?;
        Some((record, step.fragment?.encode()))
    }

    /// Runs a command on only the fields that it accesses. Returns `None` if the command needs the whole
    /// session.
    fn evaluate_command_on_accessed_fields(
        &self,
        old_record: Option<&Bytes>,
        command: &Command,
        ctx: &StepContext<'_>,
    ) -> Result<Option<(StepOutput, Bytes)>, EngineError> {
        let (Some(old_record), Some(parts)) = (old_record, command.accessed_session_fields()) else {
            return Ok(None);
        };
        let excerpt =
            excerpt::decode_partially_for_write(old_record, &parts, ctx.dot.origin, &self.decode_limits);
        let Some((session, source)) = excerpt.map_err(corrupt_record_error)? else { return Ok(None) };
        let step = match step(Some(session), command, &StepContext { unread: source.skipped_counts, ..*ctx })
        {
            // The skipped entries include tombstones, which do not count toward the limits.
            Err(SessionCommandError::LimitExceeded { .. }) => return Ok(None),
            step => step?,
        };
        let record = if step.fragment.is_none() {
            Some(old_record.clone())
        } else {
            source.encode_with_changes(&step.state)
        };
        Ok(record.map(|record| (step, record)))
    }

    fn evaluate_command_on_whole_session(
        &self,
        old_record: Option<&Bytes>,
        command: &Command,
        ctx: &StepContext<'_>,
    ) -> Result<(StepOutput, Bytes), EngineError> {
        let session = old_record.map(|old_record| self.decode_stored_session(old_record)).transpose()?;
        let step = step(session, command, ctx)?;
        let record = match (&step.fragment, old_record) {
            (None, old_record) => old_record.cloned().unwrap_or_default(),
            (Some(_), _) => step.state.encode(),
        };
        Ok((step, record))
    }
}
