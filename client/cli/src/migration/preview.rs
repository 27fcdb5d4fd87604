//! Shows what a pass would replace and delete in its target, and asks the operator first.

use std::pin::pin;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::timeout;

use super::error::MigrationResult;
use super::pass::Migration;
use super::record::Side;
use crate::args::MassDeletion;
use crate::confirm::{Plan, SessionCount};

/// The source stays in use after the plan, so a pass may end twice as many sessions, and this many more.
const UNPLANNED_ENDINGS_MAX: u64 = 10;
const INTERRUPT_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Migration<'_> {
    /// Returns whether to run the passes. `address` is that of the target.
    pub(super) fn review(&mut self, address: &str) -> MigrationResult<bool> {
        let args = self.args;
        // Other passes only carry over the source's own changes.
        let may_end_sessions = args.overwrite || args.mass_deletion == Some(MassDeletion::Apply);
        let is_wanted = args.confirm.dry_run || may_end_sessions && args.confirm.wants_plan();
        if args.verify || !is_wanted {
            return Ok(true);
        }
        let planned = self.run_pass(true)?.planned;
        let ended = planned.ending_count();
        self.endings_max = Some(2 * ended + UNPLANNED_ENDINGS_MAX);
        let plan = Plan {
            sessions: SessionCount::Exact(ended).as_upper_bound(),
            is_destructive: ended > 0,
            ..Plan::new(format!(
                "add {}, replace {} and delete {} keys with the prefix {:?}",
                planned.added, planned.replaced, planned.deleted, args.prefix
            ))
        };
        let store = if self.source == Side::Redis { "Sojourn" } else { "Redis" };
        let mut review = pin!(args.confirm.review_store(&plan, store, address, self.output));
        loop {
            // A second listener for Ctrl-C would miss one that arrives before it has started.
            self.pause(Duration::ZERO)?;
            if let Ok(answer) = Handle::current().block_on(timeout(INTERRUPT_POLL_INTERVAL, &mut review)) {
                return Ok(answer?);
            }
        }
    }
}
