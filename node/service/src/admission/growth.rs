//! Rejects the least important writes while a resource is short, which leaves room for logouts and cleanup.

use std::sync::Arc;

use parking_lot::RwLock;
use sojourn_base::env::Clock;
use sojourn_base::rate_limiter::RateLimiter;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::command::Changes;

use super::shortage::{Resource, Restriction, Shortage};

const ANONYMOUS_SESSIONS_PER_SECOND: u32 = 10;
const LOGINS_PER_SECOND: u32 = 50;
/// A larger write that removes the user counts as an update.
const LOGOUT_BYTES_MAX: usize = 16 << 10;

/// A write that needs space, ordered by importance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Growth {
    AnonymousSession,
    Login,
    Update,
    /// Some Redis libraries need one to read a session: a lock, or the time of its last use.
    SmallUpdate,
}

impl Growth {
    pub(crate) fn of_creation(changes: &Changes) -> Self {
        Self::of_update(changes).filter(|growth| *growth == Self::Login).unwrap_or(Self::AnonymousSession)
    }

    /// Returns `None` for a touch, and for a write that removes the user or only removes data.
    pub(crate) fn of_update(changes: &Changes) -> Option<Self> {
        let exempt_bytes = match &changes.set_auth {
            Some(auth) if !auth.principal.is_empty() => return Some(Self::Login),
            Some(_) => LOGOUT_BYTES_MAX,
            None => 0,
        };
        (added_bytes(changes) > exempt_bytes).then_some(Self::Update)
    }
}

/// Each item counts as at least one byte.
pub(crate) fn added_bytes(changes: &Changes) -> usize {
    let attributes = changes.set_attributes.iter().map(|(name, value)| name.len() + value.bytes.len());
    let counters = changes.add_counters.iter().map(|(name, _)| name.len());
    let members = changes.change_sets.iter().flat_map(|set| &set.add).map(|member| member.len());
    attributes.chain(counters).chain(members).map(|bytes| bytes.max(1)).sum()
}

/// Applies the current shortage to writes.
pub struct GrowthGuard {
    clock: Arc<dyn Clock>,
    pub(crate) shortage: RwLock<Option<Shortage>>,
    allowance: RateLimiter,
}

impl GrowthGuard {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, shortage: RwLock::default(), allowance: RateLimiter::default() }
    }

    /// Returns the shortage that restricts writes most.
    pub fn shortage(&self) -> Option<Shortage> {
        self.shortage.read().clone()
    }

    /// Calls `classify` only during a shortage.
    pub(crate) fn check(&self, classify: impl FnOnce() -> Option<Growth>) -> Result<(), Failure> {
        let Some(shortage) = &*self.shortage.read() else { return Ok(()) };
        let Some(growth) = classify() else { return Ok(()) };
        let is_within = |rate| self.allowance.try_acquire(self.clock.monotonic(), rate, 1).is_ok();
        let is_allowed = match (shortage.restriction, growth) {
            (Restriction::FewAnonymousSessions, Growth::AnonymousSession) => {
                is_within(ANONYMOUS_SESSIONS_PER_SECOND)
            }
            (Restriction::FewLogins, Growth::Login) => is_within(LOGINS_PER_SECOND),
            (Restriction::NoWrites, _) | (_, Growth::AnonymousSession) => false,
            (Restriction::OnlySmallUpdates, _) => growth == Growth::SmallUpdate,
            _ => true,
        };
        if is_allowed {
            return Ok(());
        }
        // Clients retry only the first, because a stall can end at any moment.
        let reason = if shortage.resource == Resource::DiskWrites {
            Reason::Overloaded
        } else {
            Reason::NamespaceFull
        };
        Err(Failure::new(reason, shortage.to_string()).with_metadata("resource", shortage.resource.label()))
    }
}
