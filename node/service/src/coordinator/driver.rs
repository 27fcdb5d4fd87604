//! The driver, which performs the waits that an attempt returns and then repeats the attempt.

use futures::future::BoxFuture;
use sojourn_base::status::Failure;
use sojourn_base::telemetry::traces;
use tracing::Instrument;

use super::{Attempt, Coordinator, Deadline, Progress, Stop, Wait};

impl Coordinator {
    /// Performs `wait`, and then alternates between `attempt` and the waits that it returns until there is a
    /// result. The loop terminates because each wait records its result in the request's [`Progress`].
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
                    progress.loaded.add(key, read.map_err(Failure::from));
                }
                Wait::Sync(block) => {
                    let synced = self.engine.synced_block(block).await;
                    progress.sync.finish(synced.map_err(Failure::from));
                }
                wait => self.wait_boxed(wait, &mut progress, deadline).await,
            }
            wait = match attempt(&mut progress) {
                Ok(value) => return Ok(value),
                Err(Stop::Failed(failure)) => return Err(failure),
                Err(Stop::Wait(wait)) => wait,
            };
        }
    }

    /// Drives an attempt that mainly waits for records to load, using the default request deadline.
    pub(super) async fn load<T>(&self, attempt: impl Fn(&Progress) -> Attempt<T>) -> Result<T, Failure> {
        let first = attempt(&Progress::default());
        let wait = match first {
            Ok(value) => return Ok(value),
            Err(Stop::Failed(failure)) => return Err(failure),
            Err(Stop::Wait(wait)) => wait,
        };
        let deadline = Deadline::after(None, &self.config, &*self.env.clock);
        Box::pin(self.drive(wait, deadline, |progress| attempt(progress))).await
    }

    /// Performs one of the less frequent waits and stores its result in `progress`. Boxing the future also
    /// breaks a recursion: some waits are writes, which run in the driver themselves.
    fn wait_boxed<'a>(
        &'a self,
        wait: Wait,
        progress: &'a mut Progress,
        deadline: Deadline,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            match wait {
                // `drive` handles these waits itself.
                Wait::Admission | Wait::Record(_) | Wait::Sync(_) => {}
                Wait::Directory(key) => progress.loaded.add(key, self.records.load(key).await),
                Wait::CausalToken(target, token) => {
                    progress.causal_token.finish(self.wait_for_token(&token, target, deadline).await);
                    // The request's copies of records may predate the writes that just arrived. The same
                    // applies to the waits below.
                    progress.loaded.clear();
                }
                Wait::Quorum(target, level) => {
                    progress.quorum.finish(self.merge_from_others(target, level, deadline).await);
                    progress.loaded.clear();
                }
                Wait::Lookup(target, token) => {
                    progress.lookup.finish(self.look_elsewhere(target, &token, deadline).await);
                    progress.loaded.clear();
                    // The lookup may have merged a partial record.
                    progress.rest_of_record = Default::default();
                }
                Wait::RestOfRecord(target) => {
                    self.complete(target, deadline).await;
                    progress.rest_of_record.finish(Ok(()));
                    progress.loaded.clear();
                }
                Wait::ReplayMark(target, denial) => {
                    self.note_replay(target).await;
                    progress.denial = Some(*denial);
                }
                Wait::Eviction(eviction) => progress.denial = Some(self.evict(*eviction).await),
                Wait::Login(login) => progress.login.finish(self.begin_login(&login, deadline).await),
                Wait::Relisting(listing) => {
                    progress.relisting.finish(self.list_again(&listing, deadline).await);
                }
                Wait::Unlisting(listing) => {
                    self.unlist(&listing, deadline).await;
                    progress.unlisting.finish(Ok(()));
                }
                Wait::Commit(commit) => progress.commit.finish(self.wait_for_commit(*commit, deadline).await),
                Wait::Confirmations(write) => {
                    let confirmed = self.confirm(write.target, &write.committed, write.level, deadline);
                    progress.confirmations.finish(confirmed.instrument(traces::part("confirm")).await);
                }
                Wait::Receipt(partition, vector, awaited) => {
                    progress
                        .receipt
                        .finish(Ok(self.receipt_of(partition, &vector, &awaited, deadline).await));
                }
            }
        })
    }
}
