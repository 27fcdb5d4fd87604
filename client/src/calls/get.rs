//! The request builder for reading a session.

use std::future::IntoFuture;

use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::{Consistency, GetRequest, GetResponse};

use super::builder_macros::{read_settings, send_by_await};
use super::unexpected_response_error;
use crate::cache::CacheKey;
use crate::client::Client;
use crate::error::Error;
use crate::model::{CausalToken, Read, Session, SessionId};
use crate::routing::RouteTarget;
use crate::runtime;

/// A request that reads a session. Created by [`Client::get`].
#[must_use = "a request does nothing until it is awaited"]
pub struct GetCall<'c> {
    client: &'c Client,
    request: GetRequest,
    timeout_ms: Option<u32>,
}

read_settings!(GetCall);
send_by_await!(GetCall, Read);

impl<'c> GetCall<'c> {
    pub(crate) fn new(client: &'c Client, namespace: &str, id: &SessionId) -> Self {
        let namespace = namespace.to_owned();
        let session_id = id.reveal().to_owned();
        Self { client, request: GetRequest { namespace, session_id, options: None }, timeout_ms: None }
    }

    /// Makes the read also restart the session's idle timeout. Such a read bypasses the client's cache. It
    /// requires that the client has been granted the `app` role.
    pub fn touch(mut self) -> Self {
        self.options().touch = true;
        self
    }

    /// Serves the read from the cache if possible, and otherwise from a node.
    async fn send(self) -> Result<Read, Error> {
        let Some(cache) = self.client.read_cache_if_enabled() else { return self.read_from_node().await };
        let key = CacheKey::new(&self.request.namespace, &self.request.session_id);
        let options = self.request.options.as_ref();
        let request_token = options.map(|options| options.causal_token.clone()).unwrap_or_default();
        let is_local_one = options.is_none_or(|options| {
            matches!(options.consistency(), Consistency::Unspecified | Consistency::LocalOne)
        });
        let bypasses_cache = options.is_some_and(|options| {
            options.touch
                || options.report_revocations_staleness
                || options.revocations_staleness_ms_max.is_some()
                || !options.attributes.is_empty()
                || options.login_level_min > 0
                || options.login_age_ms_max.is_some()
        });
        if bypasses_cache {
            return self.read_from_node().await;
        }
        // A read at a higher consistency level is never served from the cache, but its result is still
        // cached.
        if let Some(read) = is_local_one.then(|| cache.get(&key, &request_token)).flatten() {
            return Ok(read);
        }
        let clock = self.client.cluster_clock();
        let pending = cache.begin_read(key);
        let outcome = self.read_from_node().await;
        match &outcome {
            Ok(read) => cache.cache_read_result_if_fresh(pending, request_token, read, clock),
            Err(error) if error.is_gone() => cache.invalidate_session(&key),
            Err(_) => {}
        }
        outcome
    }

    async fn read_from_node(self) -> Result<Read, Error> {
        let settings = self.prepare();
        let target = RouteTarget::for_session(&self.request.namespace, &self.request.session_id);
        let sent_at = runtime::now();
        let attributes = self.selected_attributes();
        match self.client.send_request(target, Call::Get(self.request), settings).await? {
            Reply::Get(response) => {
                self.client.cluster_clock().sync_to_node_time(response.answered_at_ms, sent_at);
                decode_get_response(response, &attributes)
            }
            _ => unexpected_response_error("Get"),
        }
    }
}

/// Converts a `Get` response into a `Read`. A response without a session is a protocol error, never an empty
/// session.
pub(super) fn decode_get_response(response: GetResponse, attributes: &[String]) -> Result<Read, Error> {
    let lags = response.revocations_staleness.into_iter();
    let session =
        response.session.ok_or_else(|| Error::protocol_violation("the Get response has no session"))?;
    let mut session = Session::from_wire(session);
    session.retain_only_attributes(attributes);
    Ok(Read {
        session,
        token: CausalToken::from_bytes(response.causal_token),
        replica_id: response.replica_id,
        id_replaced: response.id_replaced,
        revocations_staleness_ms: lags.map(|lag| (lag.region, lag.staleness_ms)).collect(),
    })
}
