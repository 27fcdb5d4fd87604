//! Changes of live sessions that need no wait, or none but for a sync: all that decides is in memory, and a write of this
//! replica is all that the caller asks for. Most changes are such, and this way costs a fraction of the other one.

use bytes::Bytes;

use super::principals::Facts;
use super::write::token;
use super::{Coordinator, LiveRecord, Target, Terms, WriteOptions, Written, checks};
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
        options: (&WriteOptions, Durability),
        target: Target,
        command: impl FnOnce() -> Option<Command>,
    ) -> Option<Written> {
        self.change_record_now(namespace, options, target, |_| command())
    }

    /// As [`Self::change_now`], with a command that is made of the session as it is.
    pub(crate) fn change_record_now(
        &self,
        namespace: &str,
        (options, most): (&WriteOptions, Durability),
        target: Target,
        command: impl FnOnce(LiveRecord<'_>) -> Option<Command>,
    ) -> Option<Written> {
        let (_permit, now_ms) = self.permit().ok()?;
        let in_force = self.records.policy_now(namespace)?.ok()?;
        let options = options.clone().with_levels_of(&in_force.policy);
        if !options.causal_token.is_empty()
            || options.consistency.unwrap_or_default() != Consistency::LocalOne
            || options.durability.unwrap_or_default() == Durability::Synced && most != Durability::Synced
            || checks::check_idempotency_key(&options.idempotency_key).is_err()
        {
            return None;
        }
        let state = self.engine.state_now(target.key)??;
        let command = command(self.changeable_now(&state, target, &in_force.policy, now_ms)?)?;
        // The engine changes a record in place if nobody else holds it.
        drop(state);
        match &command {
            Command::Update(update) if update.changes.set_auth.is_none() => {}
            Command::Touch => {}
            _ => return None,
        }
        let terms = Terms { options, limits: Some(in_force.limits.clone()), ..Terms::default() };
        let options = terms.execute_options(target);
        let (committed, block) = self.engine.execute_now(target.key, &command, &options)?;
        self.counters.add_write();
        let unsynced = block.filter(|_| options.durability == Durability::Synced);
        let causal_token = token(target, &committed);
        Some(Written { session: None, causal_token, unsynced, state: committed.state })
    }

    fn changeable_now<'r>(
        &self,
        state: &'r Bytes,
        target: Target,
        policy: &Policy,
        now_ms: u64,
    ) -> Option<LiveRecord<'r>> {
        let view = SessionView::open(state, &self.decode_limits).ok()?;
        if view.liveness(now_ms) != Liveness::Live
            || view.judge_id(&target.shown, now_ms) != IdVerdict::Current
            || period::is_to_list_again(&view, now_ms)
        {
            return None;
        }
        let record = LiveRecord::read(view, false, now_ms).ok()?;
        self.stands_now(&Facts::of(target, &record), policy, now_ms)?.ok()?;
        Some(record)
    }
}
