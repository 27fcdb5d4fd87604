//! Reads several sessions in one request.

use std::time::Duration;

use futures::stream::{self, StreamExt};
use sojourn_base::status::{Failure, Reason, UNASKED_REGIONS};
use sojourn_base::telemetry::Method;
use sojourn_replication::Unknown;

use super::{Malformed, Origin, Permit, Request, Response, Service, Wait};
use crate::access::Role;
use crate::coordinator::{Deadline, Operation, ReadAnswer, ReadOptions, Stop, check_namespace};

/// The maximum number of concurrent reads in one batch. It is high enough to run a whole batch concurrently,
/// so that unknown IDs share their lookups.
const BATCH_READS_MAX: usize = 256;

/// A request to read several sessions with the same options.
pub struct BatchRead {
    pub origin: Origin,
    pub session_ids: Vec<String>,
    /// The read options, or the error from decoding them, with which each read then fails.
    pub options: Result<ReadOptions, Failure>,
}

impl Service {
    /// Reads a batch of sessions, and returns the results in the order of the IDs. The batch counts as one
    /// request against all limits.
    pub async fn read_batch(
        &self,
        permit: &Permit<'_>,
        batch: BatchRead,
        timeout: Option<Duration>,
    ) -> Result<Vec<Result<Response, Failure>>, Failure> {
        permit.require(Role::Read)?;
        let _in_flight =
            permit.caller().enter().map_err(|failure| self.rejected(Method::BatchGet, failure))?;
        let began = self.coordinator.env.clock.monotonic();
        let results = match self.readiness(batch.origin, || false) {
            Ok(admission) => {
                self.admit_to_node(admission, timeout, |deadline| self.read_each(permit, batch, deadline))
                    .await
            }
            Err(failure) => Err(failure),
        };
        self.observe(Method::BatchGet, results.as_ref().err(), began);
        results
    }

    /// Reads a session as part of a request that [`Self::execute`] has admitted.
    pub async fn read_within(
        &self,
        permit: &Permit<'_>,
        session_id: String,
        options: ReadOptions,
        deadline: Deadline,
    ) -> Result<Response, Failure> {
        permit.require(Role::Read)?;
        let mut request = Request::new(session_id, Operation::Read(options));
        self.dispatch(permit.namespace(), &mut request, Wait::Dispatch, deadline).await
    }

    async fn read_each(
        &self,
        permit: &Permit<'_>,
        BatchRead { origin, session_ids, options }: BatchRead,
        deadline: Deadline,
    ) -> Result<Vec<Result<Response, Failure>>, Failure> {
        check_namespace(permit.namespace())?;
        if options.as_ref().is_ok_and(|options| options.touch) {
            return Err(Failure::field(
                "options.touch",
                "false in a batch; touch each session with Get or Touch",
            ));
        }
        let count = session_ids.len();
        let limit = self.coordinator.config.batch_get_items_max;
        if count > limit {
            let message = format!("session_ids has {count} IDs, but the limit is {limit}");
            let failure = Failure::new(Reason::LimitExceeded, message).with("field", "session_ids");
            return Err(failure.with("limit", limit).with("actual", count));
        }
        let reads = session_ids.into_iter().map(|session_id| {
            let malformed = |failure| Malformed { method: Method::Get, failure, login: None };
            let operation = options.clone().map(Operation::Read).map_err(malformed);
            self.read_one(permit, Request { origin, session_id, operation }, deadline)
        });
        let results = stream::iter(reads).buffered(BATCH_READS_MAX);
        Ok(results
            .map(|result| if count == 1 { result } else { result.map_err(without_proof) })
            .collect()
            .await)
    }

    async fn read_one(
        &self,
        permit: &Permit<'_>,
        mut request: Request,
        deadline: Deadline,
    ) -> Result<Response, Failure> {
        let wait = match self.attempt(permit, &request, |record, token, _| ReadAnswer::of(record, token)) {
            Ok(response) => return Ok(response),
            Err(Stop::Failed(failure)) => return Err(failure),
            Err(Stop::Wait(wait)) => wait,
        };
        self.dispatch(permit.namespace(), &mut request, wait, deadline).await
    }
}

/// Turns a not-found error into a retryable one if some regions could not be queried. A batch has only one
/// causal token, which cannot prove that the batch's other sessions have expired.
fn without_proof(failure: Failure) -> Failure {
    match failure.fact(UNASKED_REGIONS).filter(|_| failure.reason() == Reason::SessionNotFound) {
        Some(regions) => Unknown::Unasked(regions.split(',').map(str::to_owned).collect()).into(),
        None => failure,
    }
}
