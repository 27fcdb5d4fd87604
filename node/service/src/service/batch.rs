//! Reads several sessions in one request.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::stream::{self, StreamExt};
use sojourn_base::status::{Failure, Reason, UNREACHABLE_REGIONS_METADATA_KEY};
use sojourn_base::telemetry::RequestMethod;
use sojourn_replication::LookupMiss;

use super::{
    IdOptions, MalformedOperation, RequestPermit, RequestSource, RequestWaitReason, SessionRequest,
    SessionRequestService, SessionResponse,
};
use crate::access::Role;
use crate::coordinator::{
    AttemptError, Deadline, OperationOutcome, ReadOptions, ReadResult, SessionOperation, check_namespace,
};

/// The maximum number of concurrent reads in one batch. It is high enough to run a whole batch concurrently,
/// so that the queries to other replicas for unknown session IDs can share messages.
const CONCURRENT_READS_MAX: usize = 256;

/// A request to read several sessions with the same options.
pub struct BatchRead {
    /// Whether the request came from a client or from another node.
    pub source: RequestSource,
    /// The IDs of the sessions to read.
    pub session_ids: Vec<String>,
    /// The options for every read, or the error from decoding them. In the latter case, each read fails with
    /// that error.
    pub read_options: Result<ReadOptions, Failure>,
}

impl BatchRead {
    /// Returns the error that replaces a result for which the response has no room.
    #[doc(hidden)]
    #[must_use]
    pub fn response_too_large() -> Failure {
        let message = "the response would be too large; request fewer session IDs at a time";
        Failure::new(Reason::LimitExceeded, message).with_metadata("field", "session_ids")
    }
}

impl SessionRequestService {
    /// Reads a batch of sessions, and returns the results in the order of the IDs. The batch counts as one
    /// request against all limits.
    pub async fn read_batch(
        &self,
        permit: &RequestPermit<'_>,
        batch: BatchRead,
        timeout: Option<Duration>,
    ) -> Result<Vec<Result<SessionResponse, Failure>>, Failure> {
        self.read_batch_within(permit, batch, usize::MAX, timeout).await
    }

    /// Like [`Self::read_batch`], but rejects the remaining reads once the results exceed `bytes_max`, so that a batch
    /// does not decode sessions that its response cannot contain.
    #[doc(hidden)]
    pub async fn read_batch_within(
        &self,
        permit: &RequestPermit<'_>,
        batch: BatchRead,
        bytes_max: usize,
        timeout: Option<Duration>,
    ) -> Result<Vec<Result<SessionResponse, Failure>>, Failure> {
        permit.require_role(Role::Read)?;
        let _in_flight = permit
            .caller()
            .acquire_concurrent_request_permit(permit.priority())
            .map_err(|failure| self.record_rejection(RequestMethod::BatchGet, failure))?;
        let started_at = self.coordinator.env.clock.monotonic();
        let results = match self.choose_admission_mode(batch.source, || false) {
            Ok(admission) => {
                self.run_with_admission(permit, admission, timeout, |deadline| {
                    self.run_batch_reads(permit, batch, bytes_max, deadline)
                })
                .await
            }
            Err(failure) => Err(failure),
        };
        self.record_request_metrics(RequestMethod::BatchGet, results.as_ref().err(), started_at);
        results
    }

    /// Reads a session as one step of a larger request. That request must already have passed admission
    /// control in [`Self::run_with_admission_and_audit`], which also supplies `deadline`.
    pub async fn read_session_within_larger_request(
        &self,
        permit: &RequestPermit<'_>,
        session_id: String,
        options: ReadOptions,
        deadline: Deadline,
    ) -> Result<SessionResponse, Failure> {
        permit.require_role(Role::Read)?;
        let mut request = SessionRequest::new(session_id, SessionOperation::Read(options));
        self.dispatch_request(
            permit.namespace(),
            &mut request,
            IdOptions::default(),
            RequestWaitReason::NeedsAsyncHandling,
            deadline,
        )
        .await
    }

    async fn run_batch_reads(
        &self,
        permit: &RequestPermit<'_>,
        BatchRead { source, session_ids, read_options }: BatchRead,
        bytes_max: usize,
        deadline: Deadline,
    ) -> Result<Vec<Result<SessionResponse, Failure>>, Failure> {
        check_namespace(permit.namespace())?;
        if read_options.as_ref().is_ok_and(|read_options| read_options.touch_session) {
            return Err(Failure::invalid_field(
                "options.touch",
                "false in a batch; touch each session with Get or Touch",
            ));
        }
        let count = session_ids.len();
        let limit = self.coordinator.config.batch_get_items_max;
        if count > limit {
            let message = format!("session_ids has {count} IDs, but the limit is {limit}");
            let failure = Failure::new(Reason::LimitExceeded, message).with_metadata("field", "session_ids");
            return Err(failure.with_metadata("limit", limit).with_metadata("actual", count));
        }
        let used_bytes = &AtomicUsize::new(0);
        let check_size =
            move |bytes| if bytes <= bytes_max { Ok(()) } else { Err(BatchRead::response_too_large()) };
        let reads = session_ids.into_iter().map(|session_id| {
            let malformed = |failure| MalformedOperation {
                method: RequestMethod::Get,
                failure,
                is_logged_in_afterward: None,
            };
            let operation = read_options.clone().map(SessionOperation::Read).map_err(malformed);
            async move {
                check_size(used_bytes.load(Ordering::Relaxed))?;
                let response = self
                    .read_batch_item(permit, SessionRequest { source, session_id, operation }, deadline)
                    .await?;
                check_size(used_bytes.fetch_add(content_bytes(&response), Ordering::Relaxed))?;
                Ok(response)
            }
        });
        let results = stream::iter(reads).buffered(CONCURRENT_READS_MAX);
        Ok(results
            .map(
                |result| {
                    if count == 1 { result } else { result.map_err(make_retryable_if_session_may_exist) }
                },
            )
            .collect()
            .await)
    }

    async fn read_batch_item(
        &self,
        permit: &RequestPermit<'_>,
        mut request: SessionRequest,
        deadline: Deadline,
    ) -> Result<SessionResponse, Failure> {
        let wait = match self
            .attempt_request(permit, &request, |record, token, _| ReadResult::from_record(record, token))
        {
            Ok(response) => return Ok(response),
            Err(AttemptError::Failed(failure)) => return Err(failure),
            Err(AttemptError::MustWait(wait)) => wait,
        };
        self.dispatch_request(permit.namespace(), &mut request, IdOptions::default(), wait, deadline).await
    }
}

/// Returns a lower bound on the encoded size of a read's attributes and sets.
fn content_bytes(response: &SessionResponse) -> usize {
    let OperationOutcome::Read(ReadResult { session, .. }) = &response.outcome else { return 0 };
    let attributes = session.attributes.iter().map(|(name, value)| name.len() + value.bytes.len());
    let members = session.sets.iter().flat_map(|(_, members)| members).map(|member| member.len());
    // Each entry also has a tag and a length.
    attributes.chain(members).map(|bytes| bytes + 2).sum()
}

/// Turns a not-found error into a retryable error if some regions were unreachable, because the session may
/// exist there.
///
/// A single read can use its causal token to rule that out. A batch cannot, because its one token does not
/// cover all of its sessions.
fn make_retryable_if_session_may_exist(failure: Failure) -> Failure {
    match failure
        .metadata_value(UNREACHABLE_REGIONS_METADATA_KEY)
        .filter(|_| failure.reason() == Reason::SessionNotFound)
    {
        Some(regions) => LookupMiss::Unasked(regions.split(',').map(str::to_owned).collect()).into(),
        None => failure,
    }
}
