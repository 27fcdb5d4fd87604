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
use crate::engine::{Changes, Durability, ExecuteOptions, Prefetch, Update};
use crate::replication::Consistency;
use crate::session::{Name, SessionView, Value};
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
    /// Prepares for the call after the next one.
    pub(crate) fn prefetch_slot(&self, target: Target) {
        self.coordinator.engine.prefetch(&target.key, Prefetch::Slot);
    }

    /// Prepares for the next call.
    pub(crate) fn prefetch_record(&self, target: Target, is_written: bool) {
        let what = if is_written { Prefetch::RecordToWrite } else { Prefetch::Record };
        self.coordinator.engine.prefetch(&target.key, what);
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
    pub(crate) fn set(
        &mut self,
        target: Target,
        idle_timeout_ms: Option<u64>,
        attributes: impl FnOnce(&mut SessionView<'_>, &str) -> Option<Vec<(Name, Value)>>,
    ) -> Option<()> {
        self.update(target, |view, principal| {
            let changes = Changes { set_attributes: attributes(view, principal)?, ..Changes::default() };
            let exact_deadline = idle_timeout_ms.is_some();
            Some(Update { changes, idle_timeout_ms, exact_deadline, ..Update::default() })
        })?;
        self.updates += 1;
        Some(())
    }

    /// As [`Self::set`], without attributes.
    pub(crate) fn touch(&mut self, target: Target, idle_timeout_ms: u64) -> Option<()> {
        let idle_timeout_ms = Some(idle_timeout_ms);
        let touch = Update { touch: true, idle_timeout_ms, exact_deadline: true, ..Update::default() };
        self.update(target, |_, _| Some(touch))?;
        self.touches += 1;
        Some(())
    }

    fn update(
        &mut self,
        target: Target,
        update: impl FnOnce(&mut SessionView<'_>, &str) -> Option<Update>,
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
        let is_made = coordinator.engine.update_now(target.key, options, |state| {
            let mut view = SessionView::open(state, &coordinator.decode_limits).ok()?;
            let principal =
                coordinator.changeable_now(&mut view, target, &self.in_force.policy, self.now_ms)?;
            update(&mut view, principal)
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
