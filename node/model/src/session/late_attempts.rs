//! Neutralizes the first copy of a retried write, which an evicted node delivers after the writes that followed the retry.
//!
//! The two copies have different dots, so the first is concurrent with all of those writes. It loses to later values by
//! its timestamp, but it would win over a removal, and conflict with a later login.

use super::late_delete::ServingMajority;
use super::{
    Dot, LiveSessionBody, RedisKeyGeneration, Register, RegisterWrite, Rotation, Session, SessionState, Value,
};

impl Session {
    /// Unstable. Returns whether an attribute has a value that is older than a concurrent removal.
    #[doc(hidden)]
    #[must_use]
    pub fn has_value_older_than_removal(&self) -> bool {
        self.birth.redis_key_generation == RedisKeyGeneration::NONE
            && self
                .body()
                .is_some_and(|body| body.attributes.values().any(|it| overruled_removal(it).is_some()))
    }

    /// Unstable. Returns the write with `dot` that repeats the removals of the region's members, where only older values of
    /// its evicted nodes overrule them.
    #[doc(hidden)]
    #[must_use]
    pub fn repeat_overruled_removals(&self, region: &ServingMajority, dot: Dot) -> Option<Self> {
        let body = self.body()?;
        let mut fragment = LiveSessionBody::default();
        for (name, register) in &body.attributes {
            let Some(removal) = overruled_removal(register) else { continue };
            let mut values = register.writes().iter().filter(|write| write.value.is_some());
            if region.members.contains(&removal.dot.origin.replica)
                && values.all(|write| region.evicted.contains_key(&write.dot.origin.replica))
            {
                fragment.attributes.insert(name.clone(), register.write(dot, removal.hlc, None));
            }
        }
        fragment.has_content().then(|| {
            fragment.set_owner(body.owner());
            self.fragment_with_changes(fragment)
        })
    }

    /// Drops the logins of repeated rotations, if only they make the session's logins conflict.
    ///
    /// Only attempts of one request can issue the same ID. A concurrent write that knows the ID thus follows another
    /// copy of the same login, and has kept or replaced it. No ID gains anything, because no login is added.
    pub(super) fn drop_repeated_logins(&mut self) {
        let Some(body) = self.body().filter(|it| it.ids.writes().len() > 1 && it.auth.writes().len() > 1)
        else {
            return;
        };
        let is_login = |id: &RegisterWrite<Rotation>| {
            !id.is_binding() && body.auth.writes().iter().any(|login| login.dot == id.dot)
        };
        let is_repeated = |id: &&RegisterWrite<Rotation>| {
            let Some(issued) = id.value.as_ref().filter(|_| is_login(id)) else { return false };
            body.ids.writes().iter().any(|other| match &other.value {
                Some(rotation) if rotation.secret == issued.secret => !is_login(other),
                Some(rotation) => rotation.replaced.iter().any(|it| it.secret == issued.secret),
                None => false,
            })
        };
        let repeated: Vec<Dot> = body.ids.writes().iter().filter(is_repeated).map(|id| id.dot).collect();
        if repeated.is_empty() || !self.has_login_conflict() {
            return;
        }
        let mut reconciled = self.clone();
        let SessionState::Live(body) = &mut reconciled.root else { return };
        body.ids.retain(|id| !repeated.contains(&id.dot));
        body.auth.retain(|login| !repeated.contains(&login.dot));
        if !body.auth.is_empty() && !reconciled.has_login_conflict() {
            *self = reconciled;
        }
    }
}

fn overruled_removal(register: &Register<Value>) -> Option<&RegisterWrite<Value>> {
    let latest = register.writes().iter().max_by_key(|write| write.timestamp())?;
    (latest.value.is_none() && register.value().is_some()).then_some(latest)
}
