//! The driver, which performs the waits that an attempt returns and then repeats the attempt.

use futures::future::BoxFuture;
use sojourn_base::status::Failure;
use sojourn_base::telemetry::traces;
use tracing::Instrument;

use super::{Attempt, AttemptError, Coordinator, Deadline, Progress, Wait};

impl Coordinator {
    /// Performs `wait`, and then calls `attempt` and performs each wait that it returns, until it returns a
    /// result. The loop terminates because each wait stores its result in the [`RequestProgress`], so the
    /// next attempt gets further.
    pub(super) async fn drive<T>(
        &self,
        mut wait: Wait,
        deadline: Deadline,
        mut attempt: impl FnMut(&mut Progress) -> Attempt<T>,
    ) -> Result<T, Failure> {
        let mut progress = Progress { is_admitted: true, ..Progress::default() };
        loop {
            match wait {
                Wait::Admission => {}
                // Cold reads and synced writes are frequent, so they avoid the large future of the other waits.
                Wait::Record(key) => {
                    let read = self.engine.read(key).await;
                    progress.loaded_records.add(key, read.map_err(Failure::from));
                }
                Wait::Sync(block) => {
                    let synced = self.engine.wait_for_block_sync(block).await;
                    progress.sync.finish(synced.map_err(Failure::from));
                }
                wait => self.perform_wait(wait, &mut progress, deadline).await,
            }
            wait = match attempt(&mut progress) {
                Ok(value) => return Ok(value),
                Err(AttemptError::Failed(failure)) => return Err(failure),
                Err(AttemptError::Wait(wait)) => wait,
            };
        }
    }

    /// Calls `attempt` and performs the waits that it returns, until it returns a result. The waits, which
    /// are mostly record loads, use the default request deadline.
    pub(super) async fn drive_with_default_deadline<T>(
        &self,
        attempt: impl Fn(&Progress) -> Attempt<T>,
    ) -> Result<T, Failure> {
        let first_attempt = attempt(&Progress::default());
        let wait = match first_attempt {
            Ok(value) => return Ok(value),
            Err(AttemptError::Failed(failure)) => return Err(failure),
            Err(AttemptError::Wait(wait)) => wait,
        };
        let deadline = Deadline::after(None, &self.config, &*self.env.clock);
        Box::pin(self.drive(wait, deadline, |progress| attempt(progress))).await
    }

    /// Performs a wait that `drive_to_completion` does not handle inline, and stores its result in
    /// `progress`. The future is boxed because it is large, and because some waits are writes that call
    /// `drive_to_completion` recursively.
    fn perform_wait<'a>(
        &'a self,
        wait: Wait,
        progress: &'a mut Progress,
        deadline: Deadline,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            match wait {
                // `drive_to_completion` handles these waits itself.
                Wait::Admission | Wait::Record(_) | Wait::Sync(_) => {}
                Wait::DirectoryRecord(key) => {
                    progress.loaded_records.add(key, self.directory.load(key).await)
                }
                Wait::CausalToken(target, token) => {
                    progress.causal_token_wait.finish(self.wait_for_token(&token, target, deadline).await);
                    // The request's copies of records may predate the writes that just arrived. The same
                    // applies to the waits below.
                    progress.loaded_records.clear();
                }
                Wait::Quorum(target, level) => {
                    progress.quorum_read.finish(self.merge_from_replicas(target, level, deadline).await);
                    progress.loaded_records.clear();
                }
                Wait::Lookup(target, token) => {
                    progress.lookup.finish(self.look_up_on_replicas(target, &token, deadline).await);
                    progress.loaded_records.clear();
                    // The lookup may have merged a partial record.
                    progress.record_completion = Default::default();
                }
                Wait::RecordCompletion(target) => {
                    self.complete_partial_record(target, deadline).await;
                    progress.record_completion.finish(Ok(()));
                    progress.loaded_records.clear();
                }
                Wait::ReplayRecording(target, denial) => {
                    self.record_replay(target).await;
                    progress.denial = Some(*denial);
                }
                Wait::Eviction(eviction) => progress.denial = Some(self.evict(*eviction).await),
                Wait::Login(login) => progress.login.finish(self.begin_login(&login, deadline).await),
                Wait::ListingRenewal(listing) => {
                    progress.listing_renewal.finish(self.renew_listing(&listing, deadline).await);
                }
                Wait::ListingRemoval(listing) => {
                    self.remove_from_session_list(&listing, deadline).await;
                    progress.listing_removal.finish(Ok(()));
                }
                Wait::Commit(commit) => progress.commit.finish(self.wait_for_commit(*commit, deadline).await),
                Wait::Confirmations(write) => {
                    let confirmed =
                        self.wait_for_confirmations(write.target, &write.committed, write.level, deadline);
                    progress.confirmations.finish(confirmed.instrument(traces::child_span("confirm")).await);
                }
                Wait::Receipt(partition, vector, awaited) => {
                    progress
                        .receipt
                        .finish(Ok(self.wait_for_receipt(partition, &vector, &awaited, deadline).await));
                }
            }
        })
    }
}
