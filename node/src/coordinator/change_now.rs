//! Changes of live sessions that need no wait, or none but for a sync: all that decides is in memory, and a write of this
//! replica is all that the caller asks for. Most changes are such, and this way costs a fraction of the other one.

use super::principals::{Facts, PolicyInForce};
use super::write::token;
use super::{Coordinator, Target, Terms, WriteOptions, Written, checks};
use crate::directory::{Policy, period};
use crate::engine::{Command, Durability};
use crate::replication::Consistency;
use crate::session::{IdVerdict, Liveness, SessionView};

impl Coordinator {
    /// Makes an update without a login, or a touch, at once. None if anything must be waited for or speaks against it:
    /// then nothing has changed, and [`Self::update`] or [`Self::touch`] makes the change or says why not. `most` is the
    /// durability that the caller can wait for, as [`Written::unsynced`] says.
    pub fn change_now(
        &self,
        namespace: &str,
        (options, most): (&WriteOptions, Durability),
        target: Target,
        command: impl FnOnce() -> Option<Command>,
    ) -> Option<Written> {
        let (_permit, now_ms) = self.permit().ok()?;
        let in_force = self.records.policy_now(namespace)?.ok()?;
        let options = terms_now(options, most, &in_force)?.execute_options(target);
        self.engine.inspect_now(target.key, |state| {
            let mut view = SessionView::open(state, &self.decode_limits).ok()?;
            self.changeable_now(&mut view, target, &in_force.policy, now_ms).map(drop)
        })?;
        let command = command()?;
        match &command {
            Command::Update(update) if update.changes.set_auth.is_none() => {}
            Command::Touch => {}
            _ => return None,
        }
        let (committed, block) = self.engine.execute_now(target.key, &command, &options)?;
        self.counters.add_write();
        let unsynced = block.filter(|_| options.durability == Durability::Synced);
        let causal_token = token(target, &committed);
        Some(Written { session: None, causal_token, unsynced, state: committed.state })
    }

    /// As [`Self::usable_now`], for a change.
    pub(super) fn changeable_now<'r>(
        &self,
        view: &mut SessionView<'r>,
        target: Target,
        policy: &Policy,
        now_ms: u64,
    ) -> Option<&'r str> {
        self.usable_now(view, target, policy, now_ms).filter(|_| !period::is_to_list_again(view, now_ms))
    }

    /// The principal of a session, or an empty name, if memory tells that it is live and its current id is shown.
    pub(super) fn usable_now<'r>(
        &self,
        view: &mut SessionView<'r>,
        target: Target,
        policy: &Policy,
        now_ms: u64,
    ) -> Option<&'r str> {
        if view.liveness(now_ms) != Liveness::Live
            || view.judge_id(&target.shown, now_ms) != IdVerdict::Current
        {
            return None;
        }
        let auth = view.take_login().ok()?;
        self.stands_now(&Facts::of_view(target, view, auth.as_ref()), policy, now_ms)?.ok()?;
        Some(auth.map_or("", |auth| auth.principal))
    }
}

/// The terms of a write that waits for no other replica, and for no more durability than `most`.
pub(super) fn terms_now(options: &WriteOptions, most: Durability, in_force: &PolicyInForce) -> Option<Terms> {
    let options = options.clone().with_levels_of(&in_force.policy);
    let waits = !options.causal_token.is_empty()
        || options.consistency.unwrap_or_default() != Consistency::LocalOne
        || options.durability.unwrap_or_default() == Durability::Synced && most != Durability::Synced
        || checks::check_idempotency_key(&options.idempotency_key).is_err();
    (!waits).then(|| Terms { options, limits: Some(in_force.limits.clone()), ..Terms::default() })
}
