//! Checks an observed session state against the writes that the replica must have.

use std::collections::BTreeSet;

use super::{Call, CallId, Oracle};
use crate::plan::{Action, BORN, NodeId, SessionId, value_of};
use crate::record::{Content, IdName, Shown};

/// A session state that a read or probe observed, with the circumstances of the observation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Look<'a> {
    pub(crate) session: SessionId,
    pub(crate) shown: &'a Shown,
    /// The session ID that the read presented. A probe needs no ID, and uses the original one here.
    pub(crate) by: IdName,
    /// The node that reported the state, if it is known.
    pub(crate) node: Option<NodeId>,
    /// The latest time at which the state may have been read, in microseconds.
    pub(crate) until_us: u64,
}

impl Oracle {
    /// Checks that a replica that has all `required` writes may report the observed state.
    ///
    /// # Errors
    /// Returns a description of the missing or unexpected content.
    pub(crate) fn check_look(&self, look: Look<'_>, required: &BTreeSet<CallId>) -> Result<(), String> {
        let Look { session, shown, .. } = look;
        if !self.is_planned(session) {
            return Ok(());
        }
        let required_of = |action: Action| {
            required.iter().find(|id| self.call(**id).is_some_and(|call| call.planned.action == action))
        };
        let by = look.node.map_or_else(|| "a node".to_owned(), |node| node.to_string());
        match shown {
            Shown::Live(content) => {
                if let Some((revoke, _)) = required_of(Action::Revoke) {
                    return Err(format!("{by} reports {session} as live, but request {revoke} revoked it"));
                }
                self.check_content(session, content, required).map_err(|what| format!("{by}: {what}"))
            }
            Shown::Revoked => {
                let mut revokes = self.effects(session).filter(|call| call.planned.action == Action::Revoke);
                match revokes.next() {
                    Some(_) => Ok(()),
                    None if self.may_be_logged_out(session) => Ok(()),
                    None => Err(format!("{by} reports {session} as revoked, but no request revoked it")),
                }
            }
            // A session that must exist may still be reported as absent if the replica does not know the
            // presented ID, or if the session has expired.
            Shown::Absent => match required_of(Action::Create) {
                Some((create, _))
                    if !self.may_be_unknown(session, look.by, required)
                        && !self.may_be_expired(look, required) =>
                {
                    Err(format!("{by} reports {session} as not found, but request {create} created it"))
                }
                _ => Ok(()),
            },
            // A revoked session has no current ID, so it must not be reported as rotated.
            Shown::Rotated => match required_of(Action::Revoke) {
                Some((revoke, _)) => {
                    Err(format!("{by} reports {session} as rotated, but request {revoke} revoked it"))
                }
                None => Ok(()),
            },
            Shown::Partial => Ok(()),
        }
    }

    fn check_content(
        &self,
        session: SessionId,
        content: &Content,
        required: &BTreeSet<CallId>,
    ) -> Result<(), String> {
        self.check_born(session, content)?;
        for (name, value) in content.attributes.iter().filter(|(name, _)| *name != BORN) {
            self.check_value(session, name, value, required)?;
        }
        self.check_missing(session, content, required)?;
        for member in &content.members {
            self.check_member(session, member, required)?;
        }
        self.check_principal(session, content.principal.as_deref(), required)?;
        let (least, most) = self.counter_range(session, required);
        if !(least..=most).contains(&content.counter) {
            let counter = content.counter;
            return Err(format!("the counter of {session} is {counter}, but must be from {least} to {most}"));
        }
        Ok(())
    }

    /// Checks that a session has the attribute that it was created with. Without it, the record is
    /// incomplete.
    fn check_born(&self, session: SessionId, content: &Content) -> Result<(), String> {
        let born = content.attributes.get(BORN);
        match born.map(|born| self.creates(session).iter().any(|create| value_of(create.id.0) == *born)) {
            Some(true) => Ok(()),
            Some(false) => Err(format!("{session} has an initial attribute that no create request wrote")),
            None => Err(format!("{session} is missing the attribute that it was created with")),
        }
    }

    /// Checks that some request wrote an attribute's value, and that no required write has superseded it.
    fn check_value(
        &self,
        session: SessionId,
        name: &str,
        value: &str,
        required: &BTreeSet<CallId>,
    ) -> Result<(), String> {
        let operation = value.strip_prefix('v').and_then(|number| number.parse().ok());
        let of_name = |call: &Call| {
            touched(call).is_some_and(|field| matches!(field, Field::Attribute(_)) && field.is(name))
        };
        let writers = self.effects(session).filter(|call| Some(call.id.0) == operation);
        let mut writers =
            writers.filter(|call| of_name(call) && matches!(call.planned.action, Action::Set { .. }));
        let Some(writer) = writers.next() else {
            return Err(format!("{name} of {session} is {value}, which no request wrote"));
        };
        if self.is_superseded(writer, required, of_name) {
            return Err(format!("{name} of {session} is {value}, which a later write has replaced"));
        }
        Ok(())
    }

    /// Checks that every required attribute, set member and login is present, unless a request may have
    /// removed it.
    fn check_missing(
        &self,
        session: SessionId,
        content: &Content,
        required: &BTreeSet<CallId>,
    ) -> Result<(), String> {
        for id in required {
            let Some(write) = self.call(*id).filter(|call| call.planned.session == session) else { continue };
            let Some(field) = touched(write).filter(|_| adds(write.planned.action)) else { continue };
            let is_there = match field {
                Field::Attribute(_) => content.attributes.keys().any(|name| field.is(name)),
                Field::Member(_) => content.members.iter().any(|name| field.is(name)),
                Field::Login => content.principal.is_some(),
            };
            let is_removal = |call: &Call| {
                touched(call) == Some(field) && !adds(call.planned.action) && self.may_follow(call, write)
            };
            if !is_there && !self.effects(session).any(is_removal) {
                return Err(format!("{session} is missing the write of request {}", id.0));
            }
        }
        Ok(())
    }

    /// Checks that a set member has an addition that no required removal has superseded.
    fn check_member(
        &self,
        session: SessionId,
        member: &str,
        required: &BTreeSet<CallId>,
    ) -> Result<(), String> {
        let of_member = |call: &Call| {
            touched(call).is_some_and(|field| matches!(field, Field::Member(_)) && field.is(member))
        };
        let is_removal = |call: &Call| of_member(call) && !adds(call.planned.action);
        let mut additions = self.effects(session).filter(|call| of_member(call) && adds(call.planned.action));
        // The set is add-wins: a member remains unless a removal has seen each of its additions.
        if additions.any(|addition| !self.is_superseded(addition, required, is_removal)) {
            return Ok(());
        }
        Err(format!("{member} is in the set of {session}, but it was never added or was later removed"))
    }

    /// Checks that the principal has a login to the session that no required login has superseded.
    fn check_principal(
        &self,
        session: SessionId,
        principal: Option<&str>,
        required: &BTreeSet<CallId>,
    ) -> Result<(), String> {
        let Some(principal) = principal else { return Ok(()) };
        let is_login = |call: &Call| touched(call) == Some(Field::Login);
        let is_this = |call: &&Call| match call.planned.action {
            Action::Login { principal: number } => format!("p{number}") == principal,
            _ => false,
        };
        let mut logins = self.effects(session).filter(is_this);
        if logins.any(|login| !self.is_superseded(login, required, is_login)) {
            return Ok(());
        }
        Err(format!("{session} is logged in as {principal}, but that login never happened or was replaced"))
    }
}

/// A part of a session on which concurrent writes can conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Field {
    Attribute(u8),
    Member(u8),
    Login,
}

impl Field {
    fn is(self, name: &str) -> bool {
        match self {
            Self::Attribute(number) => name == format!("a{number}"),
            Self::Member(number) => name == format!("m{number}"),
            Self::Login => false,
        }
    }
}

fn touched(call: &Call) -> Option<Field> {
    match call.planned.action {
        Action::Set { field } | Action::Remove { field } => Some(Field::Attribute(field)),
        Action::AddMember { member } | Action::RemoveMember { member } => Some(Field::Member(member)),
        Action::Login { .. } => Some(Field::Login),
        _ => None,
    }
}

fn adds(action: Action) -> bool {
    matches!(action, Action::Set { .. } | Action::AddMember { .. } | Action::Login { .. })
}
