//! Calls that have arrived together, and are answered from memory without a pause between them.
//!
//! Clock, policy and layout are read once for all of them. That is safe because each call had arrived before that moment
//! and is answered after it. Records, those of principals too, are read for each call.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::SemaphorePermit;

use super::change_now::terms_now;
use super::principals::PolicyInForce;
use super::router::Served;
use super::{Coordinator, ReadOptions, Target, WriteOptions};
use crate::engine::{Durability, ExecuteOptions, Update};
use crate::replication::Consistency;
use crate::session::{AttributeRefs, SessionView};
use crate::telemetry::Method;

/// See the module. The calls are of one namespace, at the levels of its policy. They are counted when this is dropped.
pub(crate) struct Burst<'c> {
    coordinator: &'c Coordinator,
    in_force: Arc<PolicyInForce>,
    served: Served,
    /// From the first change on.
    writer: Option<(SemaphorePermit<'c>, ExecuteOptions)>,
    /// By the monotonic clock.
    pub(crate) began: Duration,
    /// By the wall clock.
    pub(crate) now_ms: u64,
    gets: u32,
    updates: u32,
    touches: u32,
}

impl Coordinator {
    /// None if the node takes no calls now, or the policy is not in memory.
    pub(crate) fn burst(&self, namespace: &str) -> Option<Burst<'_>> {
        Some(Burst {
            coordinator: self,
            began: self.env.clock.monotonic(),
            now_ms: self.ready_wall_ms().ok()?,
            in_force: self.records.policy_now(namespace)?.ok()?,
            served: self.router.served(),
            writer: None,
            gets: 0,
            updates: 0,
            touches: 0,
        })
    }
}

impl Burst<'_> {
    /// Begins to prepare for a call.
    pub(crate) fn prefetch_partition(&self, target: Target) {
        self.coordinator.engine.prefetch_partition(&target.key);
    }

    /// Prepares for the next calls: their targets, and whether they write.
    pub(crate) fn prefetch(&self, calls: impl Iterator<Item = (Target, bool)>) {
        self.coordinator.engine.prefetch(calls.map(|(target, is_written)| (target.key, is_written)));
    }

    /// What `show` takes from a live session. None: [`Coordinator::read`] tells.
    pub(crate) fn read<T>(
        &mut self,
        target: Target,
        show: impl FnOnce(&mut SessionView<'_>) -> Option<T>,
    ) -> Option<T> {
        let (coordinator, policy) = (self.coordinator, &self.in_force.policy);
        if !self.served.contains(target.partition)
            || ReadOptions::default().level(policy) != Consistency::LocalOne
        {
            return None;
        }
        let shown = coordinator.engine.inspect_now(target.key, |state| {
            let mut view = SessionView::open(state, &coordinator.decode_limits).ok()?;
            coordinator.usable_now(&mut view, target, policy, self.now_ms)?;
            show(&mut view)
        })?;
        self.gets += 1;
        Some(shown)
    }

    /// Sets the attributes that are found for a live session and its principal, and its idle time-out to the second. None:
    /// nothing has changed, and [`Coordinator::update`] makes the change or says why not.
    pub(crate) fn set<'a>(
        &mut self,
        target: Target,
        idle_timeout_ms: Option<u64>,
        find: impl FnOnce(&mut SessionView<'_>, &str) -> Option<AttributeRefs<'a>>,
    ) -> Option<()> {
        let exact_deadline = idle_timeout_ms.is_some();
        self.update(target, &Update { idle_timeout_ms, exact_deadline, ..Update::default() }, find)?;
        self.updates += 1;
        Some(())
    }

    /// As [`Self::set`], without attributes.
    pub(crate) fn touch(&mut self, target: Target, idle_timeout_ms: u64) -> Option<()> {
        let idle_timeout_ms = Some(idle_timeout_ms);
        let touch = Update { touch: true, idle_timeout_ms, exact_deadline: true, ..Update::default() };
        self.update(target, &touch, |_, _| Some(AttributeRefs::new()))?;
        self.touches += 1;
        Some(())
    }

    fn update<'a>(
        &mut self,
        target: Target,
        update: &Update,
        find: impl FnOnce(&mut SessionView<'_>, &str) -> Option<AttributeRefs<'a>>,
    ) -> Option<()> {
        let coordinator = self.coordinator;
        if !self.served.contains(target.partition) {
            return None;
        }
        if self.writer.is_none() {
            let terms = terms_now(&WriteOptions::default(), Durability::Buffered, &self.in_force)?;
            self.writer = Some((coordinator.permit().ok()?.0, terms.execute_options(target)));
        }
        let (_, options) = self.writer.as_mut()?;
        options.shown = target.shown;
        let is_made = coordinator.engine.set_now(target.key, update, options, |view| {
            let principal = coordinator.changeable_now(view, target, &self.in_force.policy, self.now_ms)?;
            find(view, principal)
        });
        is_made.then_some(())
    }
}

impl Drop for Burst<'_> {
    /// Each call counts with the mean duration.
    fn drop(&mut self) {
        let Self { coordinator: Coordinator { env, counters, .. }, gets, updates, touches, .. } = *self;
        let duration = env.clock.monotonic().saturating_sub(self.began);
        let Some(mean) = duration.checked_div(gets + updates + touches) else { return };
        for (method, calls) in [(Method::Get, gets), (Method::Update, updates), (Method::Touch, touches)] {
            if calls > 0 {
                counters.durations().add_many(method, true, mean, calls);
            }
        }
        counters.add_reads(gets.into());
        counters.add_writes((updates + touches).into());
    }
}
