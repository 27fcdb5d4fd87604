//! Determines which of a session's IDs a node may accept or reject after rotations.

use std::collections::BTreeSet;

use super::{Call, CallId, Oracle};
use crate::clients::may_send_elsewhere;
use crate::plan::{Action, Level, SessionId};
use crate::record::IdName;

/// A session ID that a node accepted or rejected, and the time span in which it did so.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IdLook {
    pub(crate) session: SessionId,
    pub(crate) id: IdName,
    /// The earliest and latest time at which the node may have checked the ID, in microseconds.
    pub(crate) span_us: (u64, u64),
}

/// The number of replaced IDs that a session remembers.
const REPLACED_MAX: usize = 8;

impl Oracle {
    /// Returns the rotations of a session that may have taken effect, each with its grace period in
    /// microseconds.
    fn rotations(&self, session: SessionId) -> impl Iterator<Item = (&Call, u64)> {
        self.effects(session).filter_map(|call| Some((call, grace_us(call)?)))
    }

    /// Returns whether a replica that has all `required` writes may not know an ID, because it lacks the ID's
    /// rotation or has forgotten the ID.
    pub(super) fn may_be_unknown(&self, session: SessionId, id: IdName, required: &BTreeSet<CallId>) -> bool {
        let IdName::Of(operation) = id else { return false };
        let is_held = [false, true].iter().any(|again| required.contains(&(operation, *again)));
        !is_held || self.rotations(session).count() >= REPLACED_MAX
    }

    /// Checks that a replica that has all `required` writes may accept the observed ID.
    ///
    /// # Errors
    /// Returns an error that names the rotation that replaced the ID.
    pub(crate) fn check_accepted(&self, look: IdLook, required: &BTreeSet<CallId>) -> Result<(), String> {
        let IdLook { session, id, .. } = look;
        let held = self.rotations(session).filter(|(call, _)| required.contains(&call.id));
        for (rotation, grace_us) in held {
            let is_over = if grace_us == 0 {
                self.is_beaten(id, rotation)
            } else {
                self.comes_before(id, rotation) && self.is_grace_over(look)
            };
            if is_over {
                let operation = rotation.id.0;
                return Err(format!(
                    "{session} was accepted with {id}, but request {operation} replaced that ID"
                ));
            }
        }
        Ok(())
    }

    /// Checks that `id` may be the session's current ID on a replica that has all `required` writes.
    ///
    /// # Errors
    /// Returns an error if a required rotation replaced the ID, or if no request generated it.
    pub(crate) fn check_current(
        &self,
        session: SessionId,
        id: IdName,
        required: &BTreeSet<CallId>,
    ) -> Result<(), String> {
        if let IdName::Of(given) = id
            && self.rotations(session).all(|(call, _)| call.id.0 != given)
        {
            return Err(format!("{session} has an ID that no request generated"));
        }
        let mut held = self.rotations(session).filter(|(call, _)| required.contains(&call.id));
        let has_replaced = |(rotation, grace_us): &(&Call, u64)| {
            self.comes_before(id, rotation) || *grace_us == 0 && self.is_beaten(id, rotation)
        };
        match held.find(has_replaced) {
            Some((rotation, _)) => {
                Err(format!("{session} has {id}, but request {} replaced it", rotation.id.0))
            }
            None => Ok(()),
        }
    }

    /// Checks that a node may reject the observed ID as rotated.
    ///
    /// # Errors
    /// Returns an error if no rotation may have replaced the ID, or if the ID's grace period cannot have
    /// ended.
    pub(crate) fn check_refused(&self, look: IdLook) -> Result<(), String> {
        let IdLook { session, id, span_us: (_, until_us) } = look;
        self.check_rotated(session, id)?;
        let may_end = |(call, grace_us): (&Call, u64)| {
            grace_us == 0 || until_us + self.tolerance_us() >= call.invoked_us + grace_us
        };
        let given_by = |call: &Call| IdName::Of(call.id.0) == id;
        let mut rivals =
            self.rotations(session).filter(|(call, _)| given_by(call) || self.may_replace(call, id));
        if rivals.any(may_end) || self.nodes().has_any_clock_trouble(until_us) {
            return Ok(());
        }
        Err(format!("{session} was rejected with {id} before that ID's grace period ended"))
    }

    /// Checks that some rotation may have replaced `id`.
    ///
    /// # Errors
    /// Returns an error if no rotation can have replaced the ID.
    pub(crate) fn check_rotated(&self, session: SessionId, id: IdName) -> Result<(), String> {
        if self.rotations(session).any(|(call, _)| self.may_replace(call, id)) {
            return Ok(());
        }
        Err(format!("{session} was reported as rotated, but no rotation replaced {id}"))
    }

    /// Returns whether a rotation without a grace period invalidates `id` on every replica that has the
    /// rotation.
    ///
    /// A rotation never invalidates an ID that descends from it. It invalidates any other ID, unless that
    /// ID's lineage has another rotation without a grace period that may win the conflict.
    fn is_beaten(&self, id: IdName, rotation: &Call) -> bool {
        let line = self.line(id);
        if line.contains(&rotation.id.0) {
            return false;
        }
        let is_cut = |operation: &&usize| self.planned_grace_us(**operation) == Some(0);
        match line.iter().find(is_cut) {
            None => true,
            Some(cut) => self.line(rotation.shows).contains(cut) && self.is_made_once(*cut),
        }
    }

    /// Returns whether a rotation certainly came after `id` was generated. If so, `id` is not current on any
    /// replica that has the rotation.
    fn comes_before(&self, id: IdName, rotation: &Call) -> bool {
        match id {
            IdName::First => true,
            IdName::Of(operation) => {
                self.line(rotation.shows).contains(&operation) && self.is_made_once(operation)
            }
        }
    }

    /// Returns whether a rotation may have replaced `id`. It may, unless it generated the ID or is known to
    /// precede it.
    fn may_replace(&self, rotation: &Call, id: IdName) -> bool {
        let operation = rotation.id.0;
        IdName::Of(operation) != id && !(self.line(id).contains(&operation) && self.is_made_once(operation))
    }

    /// Returns whether every grace period that the observed ID may have been granted ended before the
    /// observation.
    fn is_grace_over(&self, look: IdLook) -> bool {
        let IdLook { session, id, span_us: (from_us, until_us) } = look;
        let leaves = |call: &Call| call.shows == id || IdName::Of(call.id.0) == id;
        let mut leaving = self.rotations(session).filter(|(call, _)| leaves(call));
        let is_over = |(call, grace_us): (&Call, u64)| {
            let end_us = call.made().map(|(_, made_us)| made_us + grace_us + self.tolerance_us());
            end_us.is_some_and(|end_us| end_us < from_us) && self.is_made_once(call.id.0)
        };
        !self.nodes().has_any_clock_trouble(until_us) && leaving.all(is_over)
    }

    /// Returns the plan indexes of the chain of rotations that led to `id`, newest first.
    fn line(&self, id: IdName) -> Vec<usize> {
        let mut line = Vec::new();
        let mut next = id;
        while let IdName::Of(operation) = next {
            if line.contains(&operation) {
                break;
            }
            line.push(operation);
            next = self.call((operation, false)).map_or(IdName::First, |call| call.shows);
        }
        line
    }

    fn planned_grace_us(&self, operation: usize) -> Option<u64> {
        self.call((operation, false)).and_then(grace_us)
    }

    /// Returns whether a rotation was applied at most once. A retry on a replica that has not seen the first
    /// request could apply it again.
    fn is_made_once(&self, operation: usize) -> bool {
        let client = self.plan().operations.get(operation).map(|planned| planned.client);
        let elsewhere = self.plan().level == Level::Full && client.is_some_and(may_send_elsewhere);
        !elsewhere && self.effects_max(operation) == 1
    }
}

/// Returns a rotation's grace period in microseconds, or `None` if the request is not a rotation.
fn grace_us(call: &Call) -> Option<u64> {
    match call.planned.action {
        Action::Rotate { grace_ms } => Some(1_000 * u64::from(grace_ms)),
        _ => None,
    }
}
