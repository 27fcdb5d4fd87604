//! Checks whether a command would be rejected, for callers that must do other work before they execute it.

use sojourn_model::command::Command;
use sojourn_model::session::hlc::from_wall_ms;
use sojourn_model::session::{Dot, Key, Stamp, Unread};
use sojourn_model::step::StepContext;
use sojourn_model::validate::limits::check_encoded;

use crate::engine::Engine;
use crate::engine::error::EngineError;
use crate::engine::partition::idempotency::Window;

use super::ExecuteOptions;

impl Engine {
    /// Checks whether [`Self::execute`] would currently reject a command, without changing anything. A
    /// concurrent write can still cause the command to be rejected later.
    ///
    /// # Errors
    /// Returns the same errors as [`Self::execute`].
    pub async fn check(
        &self,
        key: Key,
        command: &Command,
        options: &ExecuteOptions,
    ) -> Result<(), EngineError> {
        let held = self.read(key).await?;
        let (shared, now_ms) = (&self.shared, self.trusted_wall_ms()?);
        let (partition, cell) = shared.cell_of(&key)?;
        let (origin, call) =
            (self.origin(), options.idempotency_key.as_ref().map(|retry| Window::call(&key, retry)));
        let (is_done, last_given) = {
            let mut state = cell.state.lock();
            (call.is_some_and(|call| state.window.find(call, now_ms).is_some()), state.last_given(&origin))
        };
        if is_done {
            return Ok(());
        }
        // The step needs an unused dot and timestamp. Neither is reserved, because the result is discarded.
        let dot = Dot { origin, seq: last_given + 1 };
        let stamp = Stamp { hlc: self.last_stamp().max(from_wall_ms(now_ms)) + 1, origin };
        let limits = options.limits.as_deref().unwrap_or(shared.config.limits_of(partition));
        let (shown, unread) = (options.shown, Unread::default());
        let ctx = StepContext { dot, stamp, now_ms, shown, limits, unread };
        let (_, state) = shared.change(held.as_ref().map(|held| &held.state), command, &ctx)?;
        Ok(check_encoded(state.len(), limits)?)
    }
}
