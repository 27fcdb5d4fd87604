//! Determines which of a session's IDs a node may accept or reject after rotations.

use std::collections::BTreeSet;

use super::{Oracle, RequestId, TrackedRequest};
use crate::internal::plan::{Action, SessionId, SimulationDetailLevel};
use crate::internal::record::SessionIdVersion;

/// A session ID that a node accepted or rejected, and the time span in which it did so.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionIdObservation {
    pub(crate) session: SessionId,
    pub(crate) presented_id: SessionIdVersion,
    /// The earliest and latest time at which the node may have checked the session ID that the client
    /// presented, in microseconds.
    pub(crate) request_time_span_us: (u64, u64),
}

/// The maximum number of old IDs that a session remembers after rotations have replaced them.
const REMEMBERED_OLD_IDS_MAX: usize = 8;

impl Oracle {
    /// Returns the requests that may have replaced the session's ID with a new one. Each comes with its grace
    /// period, which is how long the old ID stays valid, in microseconds.
    fn possible_id_rotations(&self, session: SessionId) -> impl Iterator<Item = (&TrackedRequest, u64)> {
        self.possibly_applied_writes(session)
            .filter_map(|request| Some((request, rotation_grace_period_us(request)?)))
    }

    /// Returns whether a replica may fail to recognize the session ID `id`, even though it has applied all
    /// `required` writes. The replica may lack the ID rotation that generated `id`, or may have forgotten
    /// `id` after many later rotations.
    pub(crate) fn may_replica_not_know_session_id(
        &self,
        session: SessionId,
        id: SessionIdVersion,
        required: &BTreeSet<RequestId>,
    ) -> bool {
        let SessionIdVersion::FromRotation(operation) = id else { return false };
        let has_rotation = [false, true].iter().any(|is_retry| required.contains(&(operation, *is_retry)));
        !has_rotation || self.may_have_forgotten_ids(session)
    }

    /// Checks that a replica was right to accept a session ID. `required` lists the writes that the replica
    /// must have applied by then.
    ///
    /// # Errors
    /// Returns an error if one of those writes is an ID rotation that had already invalidated the ID.
    pub(crate) fn check_id_may_be_accepted(
        &self,
        observation: SessionIdObservation,
        required: &BTreeSet<RequestId>,
    ) -> Result<(), String> {
        let SessionIdObservation { session, presented_id, .. } = observation;
        let required_rotations =
            self.possible_id_rotations(session).filter(|(request, _)| required.contains(&request.id));
        for (rotation, grace_us) in required_rotations {
            let is_invalid = if grace_us == 0 {
                self.is_id_invalidated_by_rotation(presented_id, rotation)
            } else {
                self.id_precedes_rotation(presented_id, rotation) && self.has_grace_period_ended(observation)
            };
            if is_invalid {
                let operation = rotation.id.0;
                return Err(format!(
                    "{session} was accepted with {presented_id}, but request {operation} replaced that ID"
                ));
            }
        }
        Ok(())
    }

    /// Checks that `id` may be the session's current ID on a replica that has all writes in `required`.
    ///
    /// # Errors
    /// Returns an error if a rotation in `required` replaced the ID, or if no request generated the ID.
    pub(crate) fn check_session_id_may_be_current(
        &self,
        session: SessionId,
        id: SessionIdVersion,
        required: &BTreeSet<RequestId>,
    ) -> Result<(), String> {
        if let SessionIdVersion::FromRotation(operation) = id
            && self.possible_id_rotations(session).all(|(request, _)| request.id.0 != operation)
        {
            return Err(format!("{session} has an ID that no request generated"));
        }
        let mut required_rotations =
            self.possible_id_rotations(session).filter(|(request, _)| required.contains(&request.id));
        let has_replaced = |(rotation, grace_us): &(&TrackedRequest, u64)| {
            self.id_precedes_rotation(id, rotation)
                || *grace_us == 0 && self.is_id_invalidated_by_rotation(id, rotation)
        };
        match required_rotations.find(has_replaced) {
            Some((rotation, _)) => {
                Err(format!("{session} has {id}, but request {} replaced it", rotation.id.0))
            }
            None => Ok(()),
        }
    }

    /// Checks that a node was allowed to reject a session ID as outdated. An ID is outdated once a rotation
    /// has replaced it with a new ID and its grace period has ended.
    ///
    /// # Errors
    /// Returns an error if no rotation can have replaced the ID, or if the ID must still be in its grace
    /// period.
    pub(crate) fn check_id_may_be_rejected(&self, observation: SessionIdObservation) -> Result<(), String> {
        let SessionIdObservation { session, presented_id, request_time_span_us: (_, until_us) } = observation;
        if self.logouts_that_keep_another_id(session, presented_id).next().is_some() {
            return Ok(());
        }
        self.check_id_may_have_been_rotated(session, presented_id)?;
        let may_have_ended = |(request, grace_us): (&TrackedRequest, u64)| {
            grace_us == 0 || until_us + self.clock_tolerance_us() >= request.sent_at_us + grace_us
        };
        let generated_id =
            |request: &TrackedRequest| SessionIdVersion::FromRotation(request.id.0) == presented_id;
        let mut rivals = self.possible_id_rotations(session).filter(|(request, _)| {
            generated_id(request) || self.could_have_replaced_session_id(request, presented_id)
        });
        // A login ends the grace periods of the IDs that it does not present.
        let mut logins = self.logins_through_update(session);
        if rivals.any(may_have_ended)
            || logins.any(|login| login.presented_session_id != presented_id)
            || self.cluster_history().had_any_clock_fault(until_us)
        {
            return Ok(());
        }
        Err(format!("{session} was rejected with {presented_id} before that ID's grace period ended"))
    }

    /// Checks that a node was justified in reporting the session ID `id` as rotated (replaced by a new ID).
    ///
    /// # Errors
    /// Fails if no request could have rotated that ID.
    pub(crate) fn check_id_may_have_been_rotated(
        &self,
        session: SessionId,
        id: SessionIdVersion,
    ) -> Result<(), String> {
        if self
            .possible_id_rotations(session)
            .any(|(request, _)| self.could_have_replaced_session_id(request, id))
        {
            return Ok(());
        }
        Err(format!("{session} was reported as rotated, but no rotation replaced {id}"))
    }

    /// Returns whether the session ID `id` must be rejected after `rotation`, a request that replaces the
    /// session's ID with no grace period.
    ///
    /// Such a rotation invalidates every ID except:
    /// - the ID that it generated, and that ID's later replacements;
    /// - IDs that come from a concurrent login or rotation with no grace period, because that may win the
    ///   conflict.
    fn is_id_invalidated_by_rotation(&self, id: SessionIdVersion, rotation: &TrackedRequest) -> bool {
        let lineage = self.rotations_leading_to_id(id);
        if lineage.contains(&rotation.id.0) {
            return false;
        }
        if self.id_precedes_rotation(id, rotation) {
            return true;
        }
        let is_rival_login = |login: &TrackedRequest| !self.must_follow(rotation, login);
        if self.logins_through_update(rotation.planned_operation.session).any(is_rival_login) {
            return false;
        }
        let has_no_grace = |operation: &&usize| self.planned_grace_period_us(**operation) == Some(0);
        match lineage.iter().find(has_no_grace) {
            None => true,
            Some(ancestor) => {
                self.rotations_leading_to_id(rotation.presented_session_id).contains(ancestor)
                    && self.is_applied_at_most_once(*ancestor)
            }
        }
    }

    /// Returns whether the session ID `id` is known to be older than `rotation`, a request that gives the
    /// session a new ID. If so, `id` is not the current ID on any replica that has applied that request.
    fn id_precedes_rotation(&self, id: SessionIdVersion, rotation: &TrackedRequest) -> bool {
        match id {
            SessionIdVersion::Original => true,
            SessionIdVersion::FromRotation(operation) => {
                self.rotations_leading_to_id(rotation.presented_session_id).contains(&operation)
                    && (self.is_applied_at_most_once(operation)
                        || !self.may_have_forgotten_ids(rotation.planned_operation.session))
            }
        }
    }

    /// Returns whether the ID rotation request `rotation` may have replaced the session ID `id`. A rotation
    /// cannot replace the ID that it generated, or an ID that was generated after it.
    fn could_have_replaced_session_id(&self, rotation: &TrackedRequest, id: SessionIdVersion) -> bool {
        let operation = rotation.id.0;
        SessionIdVersion::FromRotation(operation) != id
            && !(self.rotations_leading_to_id(id).contains(&operation)
                && (self.is_applied_at_most_once(operation)
                    || !self.may_have_forgotten_ids(rotation.planned_operation.session)))
    }

    /// Returns whether a replaced session ID's grace period had certainly ended when the node checked the ID.
    /// During the grace period, nodes still accept the old ID.
    fn has_grace_period_ended(&self, observation: SessionIdObservation) -> bool {
        let SessionIdObservation { session, presented_id, request_time_span_us: (from_us, until_us) } =
            observation;
        let may_grant_grace = |request: &TrackedRequest| {
            request.presented_session_id == presented_id
                || SessionIdVersion::FromRotation(request.id.0) == presented_id
        };
        let mut granting_rotations =
            self.possible_id_rotations(session).filter(|(request, _)| may_grant_grace(request));
        let has_ended = |(request, grace_us): (&TrackedRequest, u64)| {
            let end_us = request
                .write_node_and_response_time_us()
                .map(|(_, applied_us)| applied_us + grace_us + self.clock_tolerance_us());
            end_us.is_some_and(|end_us| end_us < from_us) && self.is_applied_at_most_once(request.id.0)
        };
        !self.cluster_history().had_any_clock_fault(until_us) && granting_rotations.all(has_ended)
    }

    /// Returns the chain of rotations that led from the session's original ID to `id`, newest first. Each
    /// item is an index into the plan's operations.
    pub(crate) fn rotations_leading_to_id(&self, id: SessionIdVersion) -> Vec<usize> {
        let mut lineage = Vec::new();
        let mut next = id;
        while let SessionIdVersion::FromRotation(operation) = next {
            if lineage.contains(&operation) {
                break;
            }
            lineage.push(operation);
            next = self
                .request((operation, false))
                .map_or(SessionIdVersion::Original, |request| request.presented_session_id);
        }
        lineage
    }

    fn planned_grace_period_us(&self, operation: usize) -> Option<u64> {
        self.request((operation, false)).and_then(rotation_grace_period_us)
    }

    /// Returns the logins that keep the session's ID.
    fn logins_through_update(&self, session: SessionId) -> impl Iterator<Item = &TrackedRequest> {
        self.logins(session)
            .filter(|login| !login.action().is_create() && login.action().rotation_grace_ms().is_none())
    }

    /// Returns the global logouts that keep `session`, but may reject `id`: it comes from a rival of the kept ID's
    /// rotation, or from a login that has missed the logout. The core level keeps a session with all of its IDs.
    fn logouts_that_keep_another_id(
        &self,
        session: SessionId,
        id: SessionIdVersion,
    ) -> impl Iterator<Item = &TrackedRequest> {
        self.directory_writes().filter(move |logout| {
            if self.plan.level == SimulationDetailLevel::Core
                || !matches!(logout.action(), Action::LogOutOthers { .. })
                || logout.planned_operation.session != session
            {
                return false;
            }
            let own = self.rotations_leading_to_id(id);
            let kept = self.rotations_leading_to_id(logout.presented_session_id);
            let has_missed_logout = |login: &TrackedRequest| {
                (own.first() == Some(&login.id.0) || login.presented_session_id == id)
                    && !self.must_follow(login, logout)
            };
            !kept.ends_with(&own) && (!own.ends_with(&kept) || self.logins(session).any(has_missed_logout))
        })
    }

    /// Returns whether an ID that a global logout rejects may have replaced the one that it kept, which ends the session.
    pub(super) fn may_have_lost_kept_id(&self, session: SessionId) -> bool {
        self.possible_id_rotations(session).any(|(rotation, _)| {
            self.logouts_that_keep_another_id(session, SessionIdVersion::FromRotation(rotation.id.0)).any(
                |logout| {
                    self.writes_that_may_invalidate(session, logout.presented_session_id).next().is_some()
                },
            )
        })
    }

    fn may_have_forgotten_ids(&self, session: SessionId) -> bool {
        self.possible_id_rotations(session).count() >= REMEMBERED_OLD_IDS_MAX
    }

    /// Returns the writes that may make a node reject `id`. A double-clicked login is not among them: both of its
    /// IDs stay valid until one is used for another rotation or login, or is kept by a global logout.
    pub(crate) fn writes_that_may_invalidate(
        &self,
        session: SessionId,
        id: SessionIdVersion,
    ) -> impl Iterator<Item = &TrackedRequest> {
        let issuer =
            self.rotations_leading_to_id(id).first().and_then(|operation| self.request((*operation, false)));
        let is_double_click = move |rival: &TrackedRequest| {
            issuer.is_some_and(|issuer| {
                issuer.login_principal().is_some()
                    && issuer.action().login() == rival.action().login()
                    && issuer.presented_session_id == rival.presented_session_id
            })
        };
        let rotations =
            self.possible_id_rotations(session).map(|(rotation, _)| rotation).filter(move |rotation| {
                self.could_have_replaced_session_id(rotation, id) && !is_double_click(rotation)
            });
        rotations.chain(self.logouts_that_keep_another_id(session, id)).chain(
            self.logins_through_update(session).filter(move |login| {
                login.presented_session_id != id
                    && issuer.is_some_and(|issuer| !self.must_follow(issuer, login))
            }),
        )
    }
}

/// Returns a rotation's grace period in microseconds, or `None` if the request is not a rotation.
fn rotation_grace_period_us(request: &TrackedRequest) -> Option<u64> {
    request.action().rotation_grace_ms().map(|grace_ms| 1_000 * u64::from(grace_ms))
}
