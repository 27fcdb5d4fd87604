//! The request builder for reading a session.

use std::future::IntoFuture;

use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::{Consistency, GetRequest, GetResponse};

use super::unexpected;
use super::write::{read_settings, send_by_await};
use crate::cache::Key;
use crate::client::Client;
use crate::error::Error;
use crate::model::{CausalToken, Read, Session, SessionId};
use crate::routing::Place;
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
        let (namespace, session_id) = (namespace.to_owned(), id.reveal().to_owned());
        Self { client, request: GetRequest { namespace, session_id, options: None }, timeout_ms: None }
    }

    /// Also extends the idle timeout, in the same request. The read then bypasses the cache and needs the `app` role.
    pub fn touch(mut self) -> Self {
        self.options().touch = true;
        self
    }

    /// Serves the read from the cache if possible, and otherwise from a node.
    async fn send(self) -> Result<Read, Error> {
        let Some(cache) = self.client.cache() else { return self.ask().await };
        let key = Key::of(&self.request.namespace, &self.request.session_id);
        let options = self.request.options.as_ref();
        let shown = options.map(|options| options.causal_token.clone()).unwrap_or_default();
        let one = options.is_none_or(|options| {
            matches!(options.consistency(), Consistency::Unspecified | Consistency::LocalOne)
        });
        let bounded = options.is_some_and(|options| {
            options.touch
                || options.report_revocations_staleness
                || options.revocations_staleness_ms_max.is_some()
                || !options.attributes.is_empty()
                || options.login_level_min > 0
                || options.login_age_ms_max.is_some()
        });
        if bounded {
            return self.ask().await;
        }
        // A read at a higher consistency level is never served from the cache, but its result is still
        // cached.
        if let Some(read) = one.then(|| cache.get(&key, &shown)).flatten() {
            return Ok(read);
        }
        let (clock, ticket) = (self.client.nodes_clock(), cache.begin(key));
        let outcome = self.ask().await;
        match &outcome {
            Ok(read) => cache.fill(ticket, shown, read, clock),
            Err(error) if error.is_gone() => cache.forget(&key),
            Err(_) => {}
        }
        outcome
    }

    async fn ask(self) -> Result<Read, Error> {
        let settings = self.prepare();
        let place = Place::of(&self.request.namespace, &self.request.session_id);
        let sent = runtime::now();
        let wanted = self.wanted();
        match self.client.call(place, Call::Get(self.request), settings).await? {
            Reply::Get(response) => {
                self.client.nodes_clock().set(response.answered_at_ms, sent);
                read(response, &wanted)
            }
            _ => unexpected("Get"),
        }
    }
}

/// Converts a `Get` response into a `Read`. A response without a session is a protocol error, never an empty
/// session.
pub(super) fn read(response: GetResponse, attributes: &[String]) -> Result<Read, Error> {
    let figures = response.revocations_staleness.into_iter();
    let session = response.session.ok_or_else(|| Error::protocol("the Get response has no session"))?;
    let mut session = Session::from_wire(session);
    session.keep_only(attributes);
    Ok(Read {
        session,
        token: CausalToken::from_bytes(response.causal_token),
        replica_id: response.replica_id,
        id_replaced: response.id_replaced,
        revocations_staleness_ms: figures.map(|figure| (figure.region, figure.staleness_ms)).collect(),
    })
}
