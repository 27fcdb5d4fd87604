//! Checks an observed session state against the writes that the replica must have.

use std::collections::BTreeSet;

use super::{Oracle, RequestId, TrackedRequest};
use crate::internal::plan::{
    Action, INITIAL_ATTRIBUTE, NodeId, SessionId, operation_index_from_value, value_written_by_operation,
};
use crate::internal::record::{ObservedSessionContent, ObservedSessionState, SessionIdVersion};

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
        let find_required = |is_wanted: fn(Action) -> bool| {
            required.iter().find(|id| self.request(**id).is_some_and(|request| is_wanted(request.action())))
        };
        let reporter = observation.node.map_or_else(|| "a node".to_owned(), |node| node.to_string());
        match observed_session_state {
            ObservedSessionState::Live(content) => {
                if let Some((revoke, _)) = find_required(|action| action == Action::Revoke) {
                    return Err(format!(
                        "{reporter} reports {session} as live, but request {revoke} revoked it"
                    ));
                }
                self.check_session_content(session, content, required)
                    .map_err(|detail| format!("{reporter}: {detail}"))
            }
            ObservedSessionState::Revoked if self.may_have_ended(session, |_| true) => Ok(()),
            ObservedSessionState::Revoked => {
                Err(format!("{reporter} reports {session} as revoked, but no request revoked it"))
            }
            // A session that must exist may still be reported as absent if the replica does not know the
            // presented ID, or if the session has expired.
            ObservedSessionState::Absent => match find_required(Action::is_create) {
                Some((create, _))
                    if !self.may_replica_not_know_session_id(session, observation.presented_id, required)
                        && !self.may_be_expired(observation, required) =>
                {
                    Err(format!("{reporter} reports {session} as not found, but request {create} created it"))
                }
                _ => Ok(()),
            },
            // A revoked session has no current ID, so it must not be reported as rotated.
            ObservedSessionState::IdRotated => match find_required(|action| action == Action::Revoke) {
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
        self.check_logged_in_user_is_possible(session, content, required)?;
        let required = &self.without_writes_of_previous_users(session, required);
        for (name, value) in content.attributes.iter().filter(|(name, _)| *name != INITIAL_ATTRIBUTE) {
            self.check_attribute_value(session, name, value, required)?;
        }
        self.check_required_fields(session, content, required)?;
        for member in &content.set_members {
            self.check_set_member(session, member, required)?;
        }

        let (counter_min, counter_max) = self.possible_counter_range(session, required);
        if !(counter_min..=counter_max).contains(&content.counter) {
            let counter = content.counter;
            return Err(format!(
                "the counter of {session} is {counter}, but must be from {counter_min} to {counter_max}"
            ));
        }
        Ok(())
    }

    /// Omits the writes that may be concurrent with a change of user, which G1 requires to be discarded.
    fn without_writes_of_previous_users(
        &self,
        session: SessionId,
        required: &BTreeSet<RequestId>,
    ) -> BTreeSet<RequestId> {
        let mut kept = required.clone();
        if !kept.is_empty() {
            for change in self.changes_of_user(session) {
                kept.retain(|id| {
                    self.request(*id).is_some_and(|write| !self.may_be_concurrent(write, change))
                });
            }
        }
        kept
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
        let operation = operation_index_from_value(value.as_bytes());
        let changes_attribute =
            |request: &TrackedRequest| changed_fields(request).any(|field| field.has_name(name));
        let writes_value = |request: &&TrackedRequest| match request.action().stored_claim() {
            Some(claim) => claim.value() == value,
            None => Some(request.id.0) == operation && action_stores_session_value(request.action()),
        };
        let mut writers = self
            .possibly_applied_writes(session)
            .filter(writes_value)
            .filter(|request| changes_attribute(request))
            .peekable();
        if writers.peek().is_none() {
            return Err(format!("{name} of {session} is {value}, which no request wrote"));
        }
        if writers.all(|writer| self.is_write_superseded(writer, required, changes_attribute)) {
            return Err(format!("{name} of {session} is {value}, which a later write has replaced"));
        }
        Ok(())
    }

    /// Checks that the session's `content` includes every attribute and set member that the `required`
    /// writes added. An item may be missing only if a later request may have removed it.
    fn check_required_fields(
        &self,
        session: SessionId,
        content: &ObservedSessionContent,
        required: &BTreeSet<RequestId>,
    ) -> Result<(), String> {
        let writes = required.iter().filter_map(|id| self.request(*id)).filter(|write| {
            write.planned_operation.session == session && action_stores_session_value(write.action())
        });
        for (write, field) in writes.flat_map(|write| changed_fields(write).map(move |field| (write, field)))
        {
            let is_present = match field {
                SessionField::Attribute(_) | SessionField::Claim(_) => {
                    content.attributes.keys().any(|name| field.has_name(name))
                }
                SessionField::SetMember(_) => content.set_members.iter().any(|name| field.has_name(name)),
            };
            let is_removal = |request: &TrackedRequest| {
                changed_fields(request).any(|changed| changed == field)
                    && !action_stores_session_value(request.planned_operation.action)
                    && self.may_be_applied_after(request, write)
            };
            if !is_present && !self.possibly_applied_writes(session).any(is_removal) {
                return Err(format!("{session} is missing the write of request {}", write.id.0));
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
        let changes_member =
            |request: &TrackedRequest| changed_fields(request).any(|field| field.has_name(member));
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

    /// Checks the logged-in user  that a read returned for a session. Some request must have
    /// logged that user in. That login must not have been replaced by any write in `required`, the writes
    /// that the read is guaranteed to see.
    fn check_logged_in_user_is_possible(
        &self,
        session: SessionId,
        content: &ObservedSessionContent,
        required: &BTreeSet<RequestId>,
    ) -> Result<(), String> {
        let Some(principal) = &content.principal else { return Ok(()) };
        let is_login = |request: &TrackedRequest| request.action().login().is_some();
        let is_principal_login = |request: &&TrackedRequest| request.wrote_login_of(content);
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
    /// The attribute with this name, which stores an OIDC claim.
    Claim(&'static str),
}

impl SessionField {
    fn has_name(self, name: &str) -> bool {
        match self {
            Self::Attribute(number) => name == format!("a{number}"),
            Self::SetMember(number) => name == format!("m{number}"),
            Self::Claim(attribute) => name == attribute,
        }
    }
}

fn changed_fields(request: &TrackedRequest) -> impl Iterator<Item = SessionField> + use<> {
    use SessionField::{Attribute, Claim, SetMember};
    let fields = match request.action() {
        Action::SetAttribute { attribute_index } | Action::RemoveAttribute { attribute_index } => {
            [Some(Attribute(attribute_index)), None]
        }
        Action::AddSetMember { member } | Action::RemoveSetMember { member } => {
            [Some(SetMember(member)), None]
        }
        Action::SetMany(number) | Action::RemoveMany(number) => {
            [Some(Attribute(number)), Some(SetMember(number))]
        }
        Action::RemoveClaim(claim) => [Some(Claim(claim.attribute())), None],
        action => [action.stored_claim().map(|claim| Claim(claim.attribute())), None],
    };
    fields.into_iter().flatten()
}

fn action_stores_session_value(action: Action) -> bool {
    matches!(action, Action::SetAttribute { .. } | Action::AddSetMember { .. } | Action::SetMany(_))
        || action.stored_claim().is_some()
}
