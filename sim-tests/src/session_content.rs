//! The content that each action writes to a session, and how the checks recognize it in a response.

use sojourn_node::engine::{Changes, SetMemberChanges};
use sojourn_node::session::{AuthState, Value, ValueKind};

use crate::internal::plan::{
    Action, INITIAL_ATTRIBUTE, Privileges, operation_index_from_value, value_written_by_operation,
};
use crate::internal::record::ObservedLogin;

pub(crate) const COUNTER_NAME: &str = "n";
pub(crate) const SET_NAME: &str = "s";

/// The reasons that clients give for `Revoke` and `EndSession`.
pub(crate) const REVOKE_REASON: &str = "logout";
pub(crate) const END_SESSION_REASON: &str = "device_logout";

/// Names the set, and prefixes the attributes, that exist only to leave tombstones.
const FILLER: &str = "f";
const FILLER_ATTRIBUTE_COUNT: u8 = 12;
const FILLER_MEMBER_COUNT: u8 = 20;

pub(crate) fn principal_name(principal: u8) -> String {
    format!("p{principal}")
}

/// Returns whether the oracle ignores an attribute. The comparison of digests still covers it.
pub(crate) fn is_filler(attribute: &str) -> bool {
    attribute.strip_prefix(FILLER).is_some_and(|rest| rest.starts_with('.'))
}

/// Returns the changes that `action` writes, given its index in the plan.
pub(crate) fn changes_for_action(action: Action, operation_index: usize) -> Changes {
    let marker = value_written_by_operation(operation_index);
    let mut changes = Changes::default();
    match action {
        Action::SetAttribute { attribute_index } => {
            change_attribute(&mut changes, &format!("a{attribute_index}"), Some(&marker))
        }
        Action::RemoveAttribute { attribute_index } => {
            change_attribute(&mut changes, &format!("a{attribute_index}"), None)
        }
        Action::AddToCounter { amount } => changes.add_counters.push((COUNTER_NAME.into(), amount.into())),
        Action::AddSetMember { member } => change_set(&mut changes, SET_NAME, [format!("m{member}")], true),
        Action::RemoveSetMember { member } => {
            change_set(&mut changes, SET_NAME, [format!("m{member}")], false)
        }
        Action::SetMany(number) => change_many(&mut changes, number, Some(&marker)),
        Action::RemoveMany(number) => change_many(&mut changes, number, None),
        Action::RemoveClaim(claim) => change_attribute(&mut changes, claim.attribute(), None),
        _ if action.is_create() => change_attribute(&mut changes, INITIAL_ATTRIBUTE, Some(&marker)),
        _ => {}
    }
    if let Some(claim) = action.stored_claim() {
        change_attribute(&mut changes, claim.attribute(), Some(&claim.value()));
    }
    changes.set_auth = action.login().map(|privileges| match privileges.principal {
        None => AuthState::default(),
        Some(principal) => AuthState {
            principal: principal_name(principal).into(),
            level: privileges.level.into(),
            roles: privileges.role_names().map(Into::into).collect(),
            // The method grants nothing, so it can identify the request.
            methods: vec![marker.into()],
            ..AuthState::default()
        },
    });
    changes
}

/// Reads a login that [`changes_for_action`] wrote. Returns `None` for the empty login.
pub(crate) fn to_observed_login<S: AsRef<str>>(
    principal: &str,
    level: u32,
    roles: &[S],
    methods: &[S],
) -> Option<ObservedLogin> {
    let role_bit = |role: &S| 1_u8.checked_shl(role.as_ref().strip_prefix('r')?.parse().ok()?);
    // Unreadable parts become values that no request writes, so that the checks reject them.
    (!principal.is_empty() || level > 0 || !roles.is_empty()).then(|| ObservedLogin {
        operation_index: methods
            .first()
            .and_then(|method| operation_index_from_value(method.as_ref().as_bytes()))
            .unwrap_or(usize::MAX),
        privileges: Privileges {
            principal: principal.strip_prefix('p').and_then(|number| number.parse().ok()),
            level: level.try_into().unwrap_or(u8::MAX),
            roles: roles.iter().fold(0, |bits, role| bits | role_bit(role).unwrap_or(u8::MAX)),
        },
    })
}

fn change_many(changes: &mut Changes, number: u8, value: Option<&str>) {
    let fillers = |count| (0..count).map(move |index| format!("{FILLER}.{number}.{index}"));
    change_attribute(changes, &format!("a{number}"), value);
    fillers(FILLER_ATTRIBUTE_COUNT).for_each(|name| change_attribute(changes, &name, value.and(Some("-"))));
    change_set(changes, FILLER, fillers(FILLER_MEMBER_COUNT), value.is_some());
    change_set(changes, SET_NAME, [format!("m{number}")], value.is_some());
}

fn change_attribute(changes: &mut Changes, name: &str, value: Option<&str>) {
    match value {
        Some(text) => changes
            .set_attributes
            .push((name.into(), Value { kind: ValueKind::Text, bytes: text.to_owned().into() })),
        None => changes.remove_attributes.push(name.into()),
    }
}

fn change_set(changes: &mut Changes, name: &str, members: impl IntoIterator<Item = String>, adds: bool) {
    let members = members.into_iter().map(Into::into).collect();
    let (add, remove) = if adds { (members, Vec::new()) } else { (Vec::new(), members) };
    changes.change_sets.push(SetMemberChanges { name: name.into(), add, remove });
}
