//! Reads several sessions in one request.

use std::time::Duration;

use futures::stream::{self, StreamExt};
use sojourn_base::status::{Failure, Reason, UNREACHABLE_REGIONS_KEY};
use sojourn_base::telemetry::Method;
use sojourn_replication::LookupMiss;

use super::{MalformedOperation, Permit, Request, RequestSource, Response, Service, Wait};
use crate::access::Role;
use crate::coordinator::{AttemptError, Deadline, Operation, ReadOptions, ReadResult, check_namespace};

/// The maximum number of concurrent reads in one batch. It is high enough to run a whole batch concurrently,
/// so that the queries to other replicas for unknown session IDs can share messages.
const CONCURRENT_READS_MAX: usize = 256;

/// A request to read several sessions with the same options.
pub struct BatchRead {
    /// Whether the request came from a client or from another node.
    pub origin: RequestSource,
    /// The IDs of the sessions to read.
    pub session_ids: Vec<String>,
    /// The options for every read, or the error from decoding them. In the latter case, each read fails with
    /// that error.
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
        permit.require_role(Role::Read)?;
        let _in_flight = permit
            .caller()
            .acquire_in_flight_slot()
            .map_err(|failure| self.record_rejection(Method::BatchGet, failure))?;
        let started_at = self.coordinator.env.clock.monotonic();
        let results = match self.choose_admission(batch.origin, || false) {
            Ok(admission) => {
                self.run_with_admission(admission, timeout, |deadline| {
                    self.run_batch_reads(permit, batch, deadline)
                })
                .await
            }
            Err(failure) => Err(failure),
        };
        self.record_request(Method::BatchGet, results.as_ref().err(), started_at);
        results
    }

    /// Reads a session within a request that already has an in-flight slot and a deadline from
    /// [`Self::execute_request`].
    pub async fn read_admitted(
        &self,
        permit: &Permit<'_>,
        session_id: String,
        options: ReadOptions,
        deadline: Deadline,
    ) -> Result<Response, Failure> {
        permit.require_role(Role::Read)?;
        let mut request = Request::new(session_id, Operation::Read(options));
        self.dispatch(permit.namespace(), &mut request, Wait::Dispatch, deadline).await
    }

    async fn run_batch_reads(
        &self,
        permit: &Permit<'_>,
        BatchRead { origin: source, session_ids, options }: BatchRead,
        deadline: Deadline,
    ) -> Result<Vec<Result<Response, Failure>>, Failure> {
        check_namespace(permit.namespace())?;
        if options.as_ref().is_ok_and(|options| options.touch) {
            return Err(Failure::invalid_field(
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
            let malformed = |failure| MalformedOperation { method: Method::Get, failure, login_change: None };
            let operation = options.clone().map(Operation::Read).map_err(malformed);
            self.read_batch_item(permit, Request { source, session_id, operation }, deadline)
        });
        let results = stream::iter(reads).buffered(CONCURRENT_READS_MAX);
        Ok(results
            .map(|result| if count == 1 { result } else { result.map_err(mark_not_found_uncertain) })
            .collect()
            .await)
    }

    async fn read_batch_item(
        &self,
        permit: &Permit<'_>,
        mut request: Request,
        deadline: Deadline,
    ) -> Result<Response, Failure> {
        let wait =
            match self.attempt(permit, &request, |record, token, _| ReadResult::from_record(record, token)) {
                Ok(response) => return Ok(response),
                Err(AttemptError::Failed(failure)) => return Err(failure),
                Err(AttemptError::Wait(wait)) => wait,
            };
        self.dispatch(permit.namespace(), &mut request, wait, deadline).await
    }
}

/// Turns a not-found error into a retryable error if some regions could not be queried. A single read can
/// rule out replication lag with its causal token, but a batch's one token does not cover all of its
/// sessions.
fn mark_not_found_uncertain(failure: Failure) -> Failure {
    match failure
        .metadata_value(UNREACHABLE_REGIONS_KEY)
        .filter(|_| failure.reason() == Reason::SessionNotFound)
    {
        Some(regions) => LookupMiss::Unasked(regions.split(',').map(str::to_owned).collect()).into(),
        None => failure,
    }
}
