//! Stops a script that runs for too long.
//!
//! Counting instructions is not enough: one instruction can copy megabytes, and a library call is a single
//! instruction. The instruction hook and every library loop therefore also check a deadline.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use mlua::{HookTriggers, Lua, VmState};
use sojourn_base::env::Clock;

/// The maximum total running time of one transaction's scripts and commands. It must be well below the TTL of
/// the transaction's key locks, so that the locks do not expire before the commit.
pub(crate) const TRANSACTION_EXECUTION_TIME_MAX: Duration = Duration::from_secs(1);
const INSTRUCTIONS_PER_SCRIPT_MAX: u32 = 20_000_000;
/// The number of Lua instructions that run between two checks of a script's time and instruction limits. It
/// is small enough that even the slowest instructions overshoot the deadline by less than a second.
const INSTRUCTIONS_PER_LIMIT_CHECK: u32 = 32;

/// The time at which a transaction's scripts and commands must stop running.
#[derive(Clone)]
pub(crate) struct ScriptDeadline {
    pub(crate) clock: Arc<dyn Clock>,
    /// The monotonic time at which the transaction's scripts and commands must stop running.
    pub(crate) expires_at: Duration,
}

impl ScriptDeadline {
    pub(crate) fn time_left(&self) -> Duration {
        self.expires_at.saturating_sub(self.clock.monotonic())
    }

    /// Fails with an error message for the client if the deadline has passed.
    pub(crate) fn check_not_expired(&self) -> Result<(), String> {
        if self.time_left().is_zero() {
            return Err(format!(
                "a script or transaction may run for at most {} ms",
                TRANSACTION_EXECUTION_TIME_MAX.as_millis()
            ));
        }
        Ok(())
    }
}

/// The deadline and the remaining instruction budget of the running script.
struct ScriptBudget {
    deadline: ScriptDeadline,
    remaining_instruction_batches: Cell<u32>,
}

impl ScriptBudget {
    fn check_not_exhausted(&self) -> mlua::Result<()> {
        if self.remaining_instruction_batches.get() == 0 {
            return Err(mlua::Error::runtime(format!(
                "the script exceeded the limit of {INSTRUCTIONS_PER_SCRIPT_MAX} instructions"
            )));
        }
        self.deadline.check_not_expired().map_err(mlua::Error::runtime)
    }
}

/// Starts enforcing the instruction limit and `deadline` on `lua`.
pub(super) fn start_enforcing_limits(lua: &Lua, deadline: &ScriptDeadline) -> mlua::Result<()> {
    let remaining_instruction_batches = Cell::new(INSTRUCTIONS_PER_SCRIPT_MAX / INSTRUCTIONS_PER_LIMIT_CHECK);
    lua.set_app_data(ScriptBudget { deadline: deadline.clone(), remaining_instruction_batches });
    lua.set_hook(HookTriggers::new().every_nth_instruction(INSTRUCTIONS_PER_LIMIT_CHECK), |lua, _| {
        if let Some(limits) = lua.app_data_ref::<ScriptBudget>() {
            limits.remaining_instruction_batches.update(|left| left.saturating_sub(1));
        }
        if let Err(exceeded) = check_limits(lua) {
            // The script can catch the error with `pcall`, so raise it again on every following instruction.
            let repeated_error = exceeded.clone();
            lua.set_hook(HookTriggers::new().every_nth_instruction(1), move |_, _| {
                Err(repeated_error.clone())
            })?;
            return Err(exceeded);
        }
        Ok(VmState::Continue)
    })
}

/// Fails if the running script has exceeded its time limit or its instruction limit.
pub(super) fn check_limits(lua: &Lua) -> mlua::Result<()> {
    lua.app_data_ref::<ScriptBudget>().map_or(Ok(()), |limits| limits.check_not_exhausted())
}

/// Stops enforcing the script's time and instruction limits. Fails if the script exceeded either limit, even
/// if the script caught that error.
pub(super) fn stop_enforcing_limits(lua: &Lua) -> mlua::Result<()> {
    lua.remove_hook();
    lua.remove_app_data::<ScriptBudget>().map_or(Ok(()), |limits| limits.check_not_exhausted())
}
