//! Before a caller is told that there is no such session the other replicas are asked.

use std::time::Duration;

use sojourn_base::status::{Failure, UNASKED_REGIONS};
use sojourn_model::session::{Liveness, SessionView};
use sojourn_model::step::StepError;
use sojourn_replication::{Doubt, Unknown, doubt};
use sojourn_storage::engine::EngineError;

use super::{CausalToken, Coordinator, Deadline, Target};

impl Coordinator {
    /// For a session that this replica denies. If it may live at another replica, all are asked and their
    /// states merged; the caller then judges the session anew.
    ///
    /// # Errors
    /// No replica knows more, or it cannot be told now whether one does.
    pub(super) async fn look_elsewhere(
        &self,
        target: Target,
        causal_token: &[u8],
        deadline: Deadline,
    ) -> Result<(), Failure> {
        if self.doubt(target).await.is_none() {
            return Ok(());
        }
        // A node that takes no writes cannot take over what others have: another one is to be called.
        self.engine.health()?;
        let wait = deadline.left_to_wait(&*self.env.clock);
        let asked = self.lookups.ask((target.key, target.shown), wait, || self.doubt(target)).await;
        if asked.is_err() {
            // Its disk may have failed meanwhile: then the others have answered, and nothing could be taken over.
            self.engine.health()?;
        }
        match asked {
            Err(Unknown::Unasked(regions)) if self.is_over_by(target, causal_token).await => {
                Err(Failure::not_found().with(UNASKED_REGIONS, regions.join(",")))
            }
            asked => Ok(asked?),
        }
    }

    /// Whether another replica may know better than this one that there is no such session. What cannot be read
    /// or judged is no denial: the call says what is wrong.
    async fn doubt(&self, target: Target) -> Option<Doubt> {
        let now_ms = self.engine.trusted_wall_ms().ok()?;
        let Some(record) = self.engine.read(target.key).await.ok()? else { return Some(Doubt::default()) };
        let view = SessionView::open(&record.state, &self.decode_limits).ok()?;
        let policy = self.load_policy(view.namespace()).await.ok()?;
        let tightened_ms = |last_seen_ms| policy.tightened_ms(view.created().wall_ms(), last_seen_ms);
        doubt(Some(&view), &target.shown, now_ms, tightened_ms)
    }

    /// Fetches the rest of a record of which this replica has only a part. If nobody has it the record stays
    /// incomplete, and the call tells that.
    pub(super) async fn complete(&self, target: Target, deadline: Deadline) {
        let wait = deadline.left_to_wait(&*self.env.clock);
        self.lookups.complete((target.key, target.shown), wait, || self.is_partial(target)).await;
    }

    async fn is_partial(&self, target: Target) -> bool {
        match self.engine.read(target.key).await {
            Ok(Some(record)) => SessionView::open(&record.state, &self.decode_limits)
                .is_ok_and(|view| view.liveness(self.env.clock.wall_ms()) == Liveness::Partial),
            Ok(None) => false,
            Err(error) => matches!(error, EngineError::Refused(StepError::Partial)),
        }
    }

    /// Whether the session was held here once and is over by all that the caller has seen of it: the
    /// token of one of its answers names no write that has not come.
    async fn is_over_by(&self, target: Target, causal_token: &[u8]) -> bool {
        let Ok(CausalToken { partition, vector }) = CausalToken::decode(causal_token) else { return false };
        partition == target.partition
            && !vector.dots.is_empty()
            && self.engine.wait_for(&target.key, &vector, Duration::ZERO).await.is_ok()
    }
}
