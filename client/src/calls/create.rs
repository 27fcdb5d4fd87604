//! The request builder for creating a session.

use std::future::IntoFuture;

use sojourn_proto::session::v1::pipeline_call::Call;
use sojourn_proto::session::v1::pipeline_reply::Reply;
use sojourn_proto::session::v1::{CreateRequest, CreateResponse};

use super::builder_macros::{send_by_await, write_settings};
use super::unexpected_response_error;
use crate::client::Client;
use crate::error::{Details, Error};
use crate::model::{CausalToken, Changes, Created, Session, SessionId};
use crate::routing::RouteTarget;

/// A request that creates a session. Created by [`Client::create`].
#[must_use = "a request does nothing until it is awaited"]
pub struct CreateCall<'c> {
    client: &'c Client,
    request: CreateRequest,
    timeout_ms: Option<u32>,
}

write_settings!(CreateCall);
send_by_await!(CreateCall, Created);

impl<'c> CreateCall<'c> {
    pub(crate) fn new(client: &'c Client, namespace: &str) -> Self {
        let request = CreateRequest { namespace: namespace.to_owned(), ..CreateRequest::default() };
        Self { client, request, timeout_ms: None }
    }

    /// Sets the session's initial content.
    pub fn changes(mut self, changes: Changes) -> Self {
        self.request.changes = Some(changes.into_wire());
        self
    }

    /// Sets the idle timeout, in milliseconds. It must not exceed the limit in the namespace's policy.
    /// Defaults to the timeout in that policy, or else the timeout in the node's configuration.
    pub fn idle_timeout_ms(mut self, timeout_ms: u64) -> Self {
        self.request.idle_timeout_ms = timeout_ms;
        self
    }

    /// Sets the absolute timeout (maximum lifetime), in milliseconds. It must not exceed the limit in the
    /// namespace's policy. Defaults to the timeout in that policy, or else the timeout in the node's
    /// configuration.
    pub fn absolute_timeout_ms(mut self, timeout_ms: u64) -> Self {
        self.request.absolute_timeout_ms = timeout_ms;
        self
    }

    /// Clamps out-of-range timeouts to the nearest values that the namespace's policy allows, instead of
    /// failing. [`Created::session`] shows the timeouts in effect.
    pub fn clamp_timeouts(mut self) -> Self {
        self.request.clamp_timeouts = true;
        self
    }

    /// Creates the session with an ID that the application supplies (an adopted ID), instead of letting the
    /// node generate one. The namespace's policy must allow adopted IDs. If the policy has no such setting,
    /// the node's configuration decides.
    pub fn adopted_id(mut self, id: &SessionId) -> Self {
        id.reveal().clone_into(&mut self.request.adopted_session_id);
        self
    }

    async fn send(mut self) -> Result<Created, Error> {
        let settings = self.prepare();
        let target = match self.request.adopted_session_id.as_str() {
            "" => RouteTarget::AnyNode,
            id => RouteTarget::for_session(&self.request.namespace, id),
        };
        loop {
            let request = self.request.clone();
            match self.client.send_request(target, Call::Create(request), settings).await {
                Ok(Reply::Create(response)) => return decode_create_response(response),
                Ok(_) => return unexpected_response_error("Create"),
                // Nodes of the first release ignore `clamp_timeouts`, but their error states the allowed
                // range. Clamp here and retry.
                Err(Error::InvalidArgument(rejection)) if self.request.clamp_timeouts => {
                    if !clamp_timeout_to_allowed_range(&mut self.request, &rejection) {
                        return Err(Error::InvalidArgument(rejection));
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }
}

fn decode_create_response(response: CreateResponse) -> Result<Created, Error> {
    let session =
        response.session.ok_or_else(|| Error::protocol_violation("the Create response has no session"))?;
    Ok(Created {
        id: response.session_id.into(),
        session: Session::from_wire(session),
        token: CausalToken::from_bytes(response.causal_token),
        replica_id: response.replica_id,
    })
}

/// Moves a timeout in `request` into the allowed range, after a node rejected it as out of range. `rejection`
/// names the timeout field and the range. Returns true if the request was changed, and is therefore worth
/// resending.
fn clamp_timeout_to_allowed_range(request: &mut CreateRequest, rejection: &Details) -> bool {
    let metadata_value = |name: &str| rejection.metadata.get(name).map_or("", String::as_str);
    let timeout_ms = match metadata_value("field") {
        "idle_timeout_ms" => &mut request.idle_timeout_ms,
        "absolute_timeout_ms" => &mut request.absolute_timeout_ms,
        _ => return false,
    };
    let allowed = metadata_value("allowed").split_once(" to ");
    let Some((Ok(min_ms), Ok(max_ms))) = allowed.map(|(min, max)| (min.parse(), max.parse())) else {
        return false;
    };
    let nearest_ms = (*timeout_ms).max(min_ms).min(max_ms);
    // Report whether the value changed, so that the caller never resends an identical request.
    std::mem::replace(timeout_ms, nearest_ms) != nearest_ms
}

#[cfg(test)]
mod tests {
    use super::*;

    fn out_of_range_details(field: &str, allowed: &str) -> Details {
        let pairs = [("field", field), ("allowed", allowed)];
        let metadata = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        Details { metadata, ..Details::default() }
    }

    #[test]
    fn clamps_timeouts_to_range_in_error() {
        let mut request =
            CreateRequest { idle_timeout_ms: 5, absolute_timeout_ms: 9_000, ..Default::default() };
        assert!(clamp_timeout_to_allowed_range(
            &mut request,
            &out_of_range_details("idle_timeout_ms", "1000 to 3600000")
        ));
        assert!(clamp_timeout_to_allowed_range(
            &mut request,
            &out_of_range_details("absolute_timeout_ms", "1000 to 8000")
        ));
        assert_eq!((request.idle_timeout_ms, request.absolute_timeout_ms), (1_000, 8_000));
        let before = request.clone();
        for (field, allowed) in [
            ("absolute_timeout_ms", "1000 to 8000"),
            ("absolute_timeout_ms", "shorter"),
            ("namespace", "1 to 64"),
        ] {
            assert!(
                !clamp_timeout_to_allowed_range(&mut request, &out_of_range_details(field, allowed)),
                "{field} {allowed}"
            );
        }
        assert_eq!(request, before);
    }
}
