//! The request builder for reading several sessions.

use std::future::IntoFuture;

use sojourn_proto::session::v1::batch_get_result::Outcome;
use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::{BatchGetRequest, BatchGetResult};

use super::builder_macros::{read_settings, send_by_await};
use super::get::decode_get_response;
use super::unexpected_response_error;
use crate::client::Client;
use crate::error::{Error, from_wire};
use crate::model::{Read, SessionId};
use crate::routing::RouteTarget;

/// A request that reads several sessions in one namespace. Created by [`Client::batch_get`].
#[must_use = "a request does nothing until it is awaited"]
pub struct BatchGetCall<'c> {
    client: &'c Client,
    request: BatchGetRequest,
    timeout_ms: Option<u32>,
}

read_settings!(BatchGetCall);
send_by_await!(BatchGetCall, Vec<Result<Read, Error>>);

impl<'c> BatchGetCall<'c> {
    pub(crate) fn new(client: &'c Client, namespace: &str, ids: &[SessionId]) -> Self {
        let session_ids = ids.iter().map(|id| id.reveal().to_owned()).collect();
        let request = BatchGetRequest { namespace: namespace.to_owned(), session_ids, options: None };
        Self { client, request, timeout_ms: None }
    }

    /// Sends the whole batch to one node, which forwards the reads for sessions that it does not store.
    async fn send(self) -> Result<Vec<Result<Read, Error>>, Error> {
        let settings = self.prepare();
        let id_count = self.request.session_ids.len();
        let attributes = self.selected_attributes();
        match self.client.send_request(RouteTarget::AnyNode, Call::BatchGet(self.request), settings).await? {
            Reply::BatchGet(response) if response.results.len() == id_count => Ok(response
                .results
                .into_iter()
                .map(|result| decode_batch_get_result(result, &attributes))
                .collect()),
            _ => unexpected_response_error("BatchGet"),
        }
    }
}

fn decode_batch_get_result(result: BatchGetResult, attributes: &[String]) -> Result<Read, Error> {
    match result.outcome {
        Some(Outcome::Found(response)) => decode_get_response(response, attributes),
        Some(Outcome::Error(error)) => Err(from_wire(error)),
        None => Err(Error::protocol_violation("a BatchGet result has no outcome")),
    }
}
