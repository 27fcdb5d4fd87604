//! PURE. A string within the record of its session, and the writes of it that only overwrite attributes. Both are what
//! `content` makes of the whole session.

use std::borrow::Cow;

use smallvec::smallvec;

use super::content::{KEY, MEMBERS, VALUE};
use super::document::{Member, in_order, join, may_be_json, values_like};
use super::principal::name_in;
use super::recent::Seen;
use super::rules::Rule;
use crate::session::view::Entry;
use crate::session::{AttributeRef, AttributeRefs, SessionView, ValueKind};

/// See the module.
pub(super) enum HeldString<'r> {
    Whole(&'r [u8]),
    /// In the order in which they were written.
    Members(Vec<Member<'r>>),
}

impl<'r> HeldString<'r> {
    /// None if the session holds anything else, or more: members that regions have added at the same time, for example.
    #[inline]
    pub(super) fn of(view: &mut SessionView<'r>) -> Option<Self> {
        let (mut whole, mut order, mut members, mut is_more) = (None, None, Vec::new(), false);
        let entries = view.entries(&[""; 0], |entry| match entry {
            Entry::Attribute(VALUE, value) => whole = Some(value.bytes),
            Entry::Attribute(KEY, _) => {}
            Entry::Attribute(MEMBERS, value) if value.kind == ValueKind::Json => order = Some(value.bytes),
            Entry::Attribute(name, value) if value.kind == ValueKind::Json => {
                members.push((name, value.bytes))
            }
            Entry::Set(_, members) if members.is_empty() => {}
            _ => is_more = true,
        });
        let held = match (whole, order) {
            (Some(whole), None) => Self::Whole(whole),
            (None, Some(order)) => Self::Members(in_order(str::from_utf8(order).ok()?, &mut members)),
            _ => return None,
        };
        (entries.is_ok() && !is_more && members.is_empty()).then_some(held)
    }

    #[inline]
    pub(super) fn value(&self) -> Cow<'r, [u8]> {
        match self {
            Self::Whole(value) => Cow::Borrowed(value),
            Self::Members(members) => join(members.iter().copied()).into(),
        }
    }

    /// The attributes that a write of a value sets in the first life, names ascending. None if the write does more: adds
    /// or removes one, or logs in another user than `principal`.
    pub(super) fn overwritten<'v>(
        &self,
        value: &'v [u8],
        rule: &Rule,
        seen: Option<&Seen>,
        principal: &str,
    ) -> Option<AttributeRefs<'v>> {
        match self {
            _ if seen.and_then(Seen::life).is_some_and(|life| life > 0) => None,
            _ if seen.is_some_and(|seen| seen.is(value)) => Some(AttributeRefs::new()),
            Self::Whole(_) if rule.is_json && may_be_json(value) => None,
            Self::Whole(_) => {
                let is_same_user = rule.principal.is_empty()
                    || name_in(value, &rule.principal).is_none_or(|it| it == principal);
                let whole = AttributeRef { name: VALUE, kind: ValueKind::Data, bytes: value };
                is_same_user.then(|| smallvec![whole])
            }
            Self::Members(held) if rule.is_json => {
                let read = match seen {
                    Some(Seen::Value { text: Some(text), .. }) => &values_like(held, text)?,
                    _ => held,
                };
                let changed =
                    values_like(read, value)?.into_iter().zip(read).filter(|(new, old)| new.1 != old.1);
                let kind = ValueKind::Json;
                let mut set: AttributeRefs<'_> =
                    changed.map(|((name, bytes), _)| AttributeRef { name, kind, bytes }).collect();
                set.sort_unstable_by_key(|attribute| attribute.name);
                let user = rule.principal.first().map(String::as_str);
                set.iter().all(|attribute| Some(attribute.name) != user).then_some(set)
            }
            Self::Members(_) => None,
        }
    }
}
