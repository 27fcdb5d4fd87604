//! What a command makes of a record. Most commands are about a few entries, so they run on an excerpt of the record;
//! the result is the same as that of the whole session.

use bytes::Bytes;
use sojourn_model::command::Command;
use sojourn_model::session::codec::excerpt;
use sojourn_model::step::{Step, StepContext, step};

use crate::engine::disk::corrupt;
use crate::engine::error::EngineError;
use crate::engine::shared::Shared;

impl Shared {
    /// Runs a command on a record, or on none. Gives the step and the record after it, which is the old one if
    /// nothing has changed. The state in the step may be an excerpt.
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

    /// The record and the fragment that a command makes of the whole session, to compare a patch with.
    pub(super) fn encoded_change(
        &self,
        held: &Bytes,
        command: &Command,
        ctx: &StepContext<'_>,
    ) -> Option<(Bytes, Bytes)> {
        let (step, record) = self.change_whole(Some(held), command, ctx).ok()?;
        Some((record, step.fragment?.encode()))
    }

    /// None if the command takes the whole session.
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
