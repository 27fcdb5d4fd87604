//! Computes the record that a command produces. Most commands affect only a few fields, so they run on an
//! excerpt of the record, with the same result as on the whole session.

use bytes::Bytes;
use sojourn_model::command::Command;
use sojourn_model::session::codec::excerpt;
use sojourn_model::step::{Step, StepContext, step};

use crate::engine::disk::corrupt;
use crate::engine::error::EngineError;
use crate::engine::shared::Shared;

impl Shared {
    /// Runs a command on a record, which is `None` if it does not exist. Returns the step's output and the
    /// new record, or the old record if nothing changed. The state in the output may be an excerpt.
    pub(super) fn change(
        &self,
        held: Option<&Bytes>,
        command: &Command,
        ctx: &StepContext<'_>,
    ) -> Result<(Step, Bytes), EngineError> {
        let changed = self.change_excerpt(held, command, ctx).transpose();
        if self.config.verify_excerpts
            && let Some(changed) = &changed
        {
            let is_same = match (changed, self.change_whole(held, command, ctx)) {
                (Ok((one, record)), Ok((other, whole))) => {
                    (&one.fragment, &one.reply, record) == (&other.fragment, &other.reply, &whole)
                }
                (Err(one), Err(other)) => one.to_string() == other.to_string(),
                _ => false,
            };
            assert!(is_same, "changing an excerpt differs from changing the whole session");
        }
        changed.unwrap_or_else(|| self.change_whole(held, command, ctx))
    }

    /// Returns the encoded record and fragment that a command produces on the fully decoded session, for
    /// verifying a patch.
    pub(super) fn encoded_change(
        &self,
        held: &Bytes,
        command: &Command,
        ctx: &StepContext<'_>,
    ) -> Option<(Bytes, Bytes)> {
        let (step, record) = self.change_whole(Some(held), command, ctx).ok()?;
        Some((record, step.fragment?.encode()))
    }

    /// Runs a command on only the fields that it accesses. Returns `None` if the command needs the whole
    /// session.
    fn change_excerpt(
        &self,
        held: Option<&Bytes>,
        command: &Command,
        ctx: &StepContext<'_>,
    ) -> Result<Option<(Step, Bytes)>, EngineError> {
        let (Some(held), Some(parts)) = (held, command.parts()) else { return Ok(None) };
        let excerpt = excerpt::take(held, &parts, ctx.dot.origin, &self.decode);
        let Some((session, source)) = excerpt.map_err(corrupt)? else { return Ok(None) };
        let step = step(Some(session), command, &StepContext { unread: source.unread, ..*ctx })?;
        let record = if step.fragment.is_none() { Some(held.clone()) } else { source.with(&step.state) };
        Ok(record.map(|record| (step, record)))
    }

    fn change_whole(
        &self,
        held: Option<&Bytes>,
        command: &Command,
        ctx: &StepContext<'_>,
    ) -> Result<(Step, Bytes), EngineError> {
        let session = held.map(|held| self.decode(held)).transpose()?;
        let step = step(session, command, ctx)?;
        let record = match (&step.fragment, held) {
            (None, held) => held.cloned().unwrap_or_default(),
            (Some(_), _) => step.state.encode(),
        };
        Ok((step, record))
    }
}
