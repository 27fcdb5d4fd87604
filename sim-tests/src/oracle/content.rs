//! Checks an observed session state against the writes that the replica must have.

use std::collections::BTreeSet;

use super::{Oracle, RequestId, TrackedRequest};
use crate::plan::{Action, INITIAL_ATTRIBUTE, NodeId, SessionId, value_written_by_operation};
use crate::record::{ObservedSessionContent, ObservedSessionState, SessionIdVersion};

/// A session state that a node reported, together with the ID that was used, the node and the time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionObservation<'a> {
    pub(crate) session: SessionId,
    pub(crate) observed_session_state: &'a ObservedSessionState,
    /// The session ID that the client sent with its read. If the simulator inspected the node directly, this
    /// is the session's original ID.
    pub(crate) presented_id: SessionIdVersion,
    /// The node that reported the state, if it is known.
    pub(crate) node: Option<NodeId>,
    /// An upper bound on the time at which the node read the session, in simulated microseconds.
    pub(crate) latest_read_time_us: u64,
}

impl Oracle {
    /// Checks that the observed session state is possible on a replica that has all writes in `required`.
    ///
    /// # Errors
    /// Returns a description of the missing or unexpected content.
    pub(crate) fn check_observed_session_state(
        &self,
        observation: SessionObservation<'_>,
        required: &BTreeSet<RequestId>,
    ) -> Result<(), String> {
        let SessionObservation { session, observed_session_state, .. } = observation;
        if !self.is_planned_session(session) {
            return Ok(());
        }
        let find_required = |action: Action| {
            required.iter().find(|id| {
                self.request(**id).is_some_and(|request| request.planned_operation.action == action)
            })
        };
        let reporter = observation.node.map_or_else(|| "a node".to_owned(), |node| node.to_string());
        match observed_session_state {
            ObservedSessionState::Live(content) => {
                if let Some((revoke, _)) = find_required(Action::Revoke) {
                    return Err(format!(
                        "{reporter} reports {session} as live, but request {revoke} revoked it"
                    ));
                }
                self.check_session_content(session, content, required)
                    .map_err(|detail| format!("{reporter}: {detail}"))
            }
            ObservedSessionState::Revoked => {
                let mut revokes = self
                    .possibly_applied_writes(session)
                    .filter(|request| request.planned_operation.action == Action::Revoke);
                match revokes.next() {
                    Some(_) => Ok(()),
                    None if self.may_be_bulk_revoked_or_evicted(session) => Ok(()),
                    None => {
                        Err(format!("{reporter} reports {session} as revoked, but no request revoked it"))
                    }
                }
            }
            // A session that must exist may still be reported as absent if the replica does not know the
            // presented ID, or if the session has expired.
            ObservedSessionState::Absent => match find_required(Action::Create) {
                Some((create, _))
                    if !self.may_replica_not_know_session_id(session, observation.presented_id, required)
                        && !self.may_be_expired(observation, required) =>
                {
                    Err(format!("{reporter} reports {session} as not found, but request {create} created it"))
                }
                _ => Ok(()),
            },
            // A revoked session has no current ID, so it must not be reported as rotated.
            ObservedSessionState::IdRotated => match find_required(Action::Revoke) {
                Some((revoke, _)) => {
                    Err(format!("{reporter} reports {session} as rotated, but request {revoke} revoked it"))
                }
                None => Ok(()),
            },
            ObservedSessionState::MissingSomeWrites => Ok(()),
        }
    }

    fn check_session_content(
        &self,
        session: SessionId,
        content: &ObservedSessionContent,
        required: &BTreeSet<RequestId>,
    ) -> Result<(), String> {
        self.check_has_attribute_set_at_creation(session, content)?;
        for (name, value) in content.attributes.iter().filter(|(name, _)| *name != INITIAL_ATTRIBUTE) {
            self.check_attribute_value(session, name, value, required)?;
        }
        self.check_required_fields(session, content, required)?;
        for member in &content.set_members {
            self.check_set_member(session, member, required)?;
        }
        self.check_logged_in_user_is_possible(session, content.principal.as_deref(), required)?;
        let (counter_min, counter_max) = self.possible_counter_range(session, required);
        if !(counter_min..=counter_max).contains(&content.counter) {
            let counter = content.counter;
            return Err(format!(
                "the counter of {session} is {counter}, but must be from {counter_min} to {counter_max}"
            ));
        }
        Ok(())
    }

    /// Checks that a session still has `INITIAL_ATTRIBUTE`, with a value that a create request wrote. A
    /// missing attribute means that the node served an incomplete record.
    fn check_has_attribute_set_at_creation(
        &self,
        session: SessionId,
        content: &ObservedSessionContent,
    ) -> Result<(), String> {
        let initial_value = content.attributes.get(INITIAL_ATTRIBUTE);
        match initial_value.map(|initial_value| {
            self.requests_that_may_have_created(session)
                .iter()
                .any(|create| value_written_by_operation(create.id.0) == *initial_value)
        }) {
            Some(true) => Ok(()),
            Some(false) => Err(format!("{session} has an initial attribute that no create request wrote")),
            None => Err(format!("{session} is missing the attribute that it was created with")),
        }
    }

    /// Checks that a read may return `value` for the session attribute `name`. Some request must have written
    /// the value. It must not have been overwritten by a write in `required`, the writes that the read is
    /// guaranteed to see.
    fn check_attribute_value(
        &self,
        session: SessionId,
        name: &str,
        value: &str,
        required: &BTreeSet<RequestId>,
    ) -> Result<(), String> {
        let operation = value.strip_prefix('v').and_then(|number| number.parse().ok());
        let changes_attribute = |request: &TrackedRequest| {
            changed_field(request)
                .is_some_and(|field| matches!(field, SessionField::Attribute(_)) && field.has_name(name))
        };
        let writers = self.possibly_applied_writes(session).filter(|request| Some(request.id.0) == operation);
        let mut writers = writers.filter(|request| {
            changes_attribute(request)
                && matches!(request.planned_operation.action, Action::SetAttribute { .. })
        });
        let Some(writer) = writers.next() else {
            return Err(format!("{name} of {session} is {value}, which no request wrote"));
        };
        if self.is_write_superseded(writer, required, changes_attribute) {
            return Err(format!("{name} of {session} is {value}, which a later write has replaced"));
        }
        Ok(())
    }

    /// Checks that the session's `content` includes every attribute, set member and login that the `required`
    /// writes added. An item may be missing only if a later request may have removed it.
    fn check_required_fields(
        &self,
        session: SessionId,
        content: &ObservedSessionContent,
        required: &BTreeSet<RequestId>,
    ) -> Result<(), String> {
        for id in required {
            let Some(write) =
                self.request(*id).filter(|request| request.planned_operation.session == session)
            else {
                continue;
            };
            let Some(field) =
                changed_field(write).filter(|_| action_stores_session_value(write.planned_operation.action))
            else {
                continue;
            };
            let is_present = match field {
                SessionField::Attribute(_) => content.attributes.keys().any(|name| field.has_name(name)),
                SessionField::SetMember(_) => content.set_members.iter().any(|name| field.has_name(name)),
                SessionField::Login => content.principal.is_some(),
            };
            let is_removal = |request: &TrackedRequest| {
                changed_field(request) == Some(field)
                    && !action_stores_session_value(request.planned_operation.action)
                    && self.may_be_applied_after(request, write)
            };
            if !is_present && !self.possibly_applied_writes(session).any(is_removal) {
                return Err(format!("{session} is missing the write of request {}", id.0));
            }
        }
        Ok(())
    }

    /// Checks that some request added `member` to the session's set, and that no write in `required` has
    /// removed it since.
    fn check_set_member(
        &self,
        session: SessionId,
        member: &str,
        required: &BTreeSet<RequestId>,
    ) -> Result<(), String> {
        let changes_member = |request: &TrackedRequest| {
            changed_field(request)
                .is_some_and(|field| matches!(field, SessionField::SetMember(_)) && field.has_name(member))
        };
        let is_removal = |request: &TrackedRequest| {
            changes_member(request) && !action_stores_session_value(request.planned_operation.action)
        };
        let mut additions = self.possibly_applied_writes(session).filter(|request| {
            changes_member(request) && action_stores_session_value(request.planned_operation.action)
        });
        // The set is add-wins: a member remains unless a removal has seen each of its additions.
        if additions.any(|addition| !self.is_write_superseded(addition, required, is_removal)) {
            return Ok(());
        }
        Err(format!("{member} is in the set of {session}, but it was never added or was later removed"))
    }

    /// Checks the logged-in user (`principal`) that a read returned for a session. Some request must have
    /// logged that user in. That login must not have been replaced by any write in `required`, the writes
    /// that the read is guaranteed to see.
    fn check_logged_in_user_is_possible(
        &self,
        session: SessionId,
        principal: Option<&str>,
        required: &BTreeSet<RequestId>,
    ) -> Result<(), String> {
        let Some(principal) = principal else { return Ok(()) };
        let is_login = |request: &TrackedRequest| changed_field(request) == Some(SessionField::Login);
        let is_principal_login = |request: &&TrackedRequest| match request.planned_operation.action {
            Action::Login { principal: number } => format!("p{number}") == principal,
            _ => false,
        };
        let mut logins = self.possibly_applied_writes(session).filter(is_principal_login);
        if logins.any(|login| !self.is_write_superseded(login, required, is_login)) {
            return Ok(());
        }
        Err(format!("{session} is logged in as {principal}, but that login never happened or was replaced"))
    }
}

/// A part of a session on which concurrent writes can conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SessionField {
    Attribute(u8),
    SetMember(u8),
    Login,
}

impl SessionField {
    fn has_name(self, name: &str) -> bool {
        match self {
            Self::Attribute(number) => name == format!("a{number}"),
            Self::SetMember(number) => name == format!("m{number}"),
            Self::Login => false,
        }
    }
}

fn changed_field(request: &TrackedRequest) -> Option<SessionField> {
    match request.planned_operation.action {
        Action::SetAttribute { attribute_index } | Action::RemoveAttribute { attribute_index } => {
            Some(SessionField::Attribute(attribute_index))
        }
        Action::AddSetMember { member } | Action::RemoveSetMember { member } => {
            Some(SessionField::SetMember(member))
        }
        Action::Login { .. } => Some(SessionField::Login),
        _ => None,
    }
}

fn action_stores_session_value(action: Action) -> bool {
    matches!(action, Action::SetAttribute { .. } | Action::AddSetMember { .. } | Action::Login { .. })
}
