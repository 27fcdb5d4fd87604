//! Streams the cluster state and this node's log to the console page as server-sent events.

use std::convert::Infallible;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::sse::{Event, Sse};
use futures::{Stream, stream};
use serde::Serialize;
use sojourn_base::telemetry::LogEvent;
use sojourn_base::transport::ConnectionSlot;
use sojourn_service::access::Role;

use super::error::{ConsoleError, login_required_error, node_starting_error};
use super::{Console, SharedConsole};

/// How often the console page receives a server-sent event with the current cluster state.
const CONSOLE_UPDATE_INTERVAL: Duration = Duration::from_secs(1);

/// The JSON payload of one server-sent event.
#[derive(Serialize)]
struct ConsoleUpdatePayload<'a> {
    cluster: &'a super::state::ClusterState,
    /// The log lines that this node has written since the previous event was sent.
    log: Vec<LogEvent>,
    log_filter: Option<String>,
    /// Whether the shared password or an API key can log in.
    can_log_in: bool,
}

struct EventStreamState {
    console: SharedConsole,
    /// The sequence number of the last log line that was sent.
    last_sent_log_line_number: u64,
    is_first_event: bool,
    connection_slot: ConnectionSlot,
    /// The request headers with the viewer's login cookie, or `None` for an anonymous viewer. They are
    /// checked before each event, so that the stream ends when the login is no longer valid.
    headers_with_login_cookie: Option<HeaderMap>,
}

pub(super) async fn stream_events(
    State(console): State<SharedConsole>,
    headers: HeaderMap,
) -> Result<Sse<impl Stream<Item = Result<Event, Infallible>>>, ConsoleError> {
    let started_console = console.get().ok_or_else(node_starting_error)?;
    let is_logged_in = started_console.login_registry.find_operator(&headers).is_some();
    let headers_with_login_cookie = started_console.may_view_as_operator(&headers).then_some(headers);
    let slots = if headers_with_login_cookie.is_some() {
        Some(&started_console.operator_event_stream_limiter)
    } else {
        started_console.anonymous_event_stream_limiter.as_ref()
    };
    let connection_slot = match slots {
        Some(slots) => slots.acquire().await,
        None if is_logged_in => {
            return Err(ConsoleError::new(
                StatusCode::FORBIDDEN,
                "viewing the cluster requires the operate role",
            ));
        }
        None => return Err(login_required_error()),
    };
    let stream_state = EventStreamState {
        console,
        last_sent_log_line_number: 0,
        is_first_event: true,
        connection_slot,
        headers_with_login_cookie,
    };
    Ok(Sse::new(stream::unfold(stream_state, |mut stream_state| async move {
        if !std::mem::take(&mut stream_state.is_first_event) {
            tokio::time::sleep(CONSOLE_UPDATE_INTERVAL).await;
        }
        let console = stream_state.console.get()?;
        if stream_state.connection_slot.eviction_token.is_cancelled()
            || stream_state.headers_with_login_cookie.as_ref().is_some_and(|headers_with_login_cookie| {
                !console.may_view_as_operator(headers_with_login_cookie)
            })
        {
            return None;
        }
        let event = console.build_next_server_sent_event(&mut stream_state.last_sent_log_line_number).await;
        Some((Ok(event), stream_state))
    })))
}

impl Console {
    /// Other operators see only what an anonymous viewer sees.
    fn may_view_as_operator(&self, headers: &HeaderMap) -> bool {
        self.login_registry
            .find_operator(headers)
            .is_some_and(|operator| operator.caller().has_role(Role::Operate, ""))
    }

    async fn build_next_server_sent_event(&self, last_log_number: &mut u64) -> Event {
        let log = self
            .logging_handle
            .as_ref()
            .map_or_else(Vec::new, |logs| logs.events().events_after_sequence_number(*last_log_number));
        *last_log_number = log.last().map_or(*last_log_number, |event| event.number);
        let payload = ConsoleUpdatePayload {
            cluster: &*self.status_poller.cluster_state().await,
            log,
            log_filter: self.logging_handle.as_ref().map(|logs| logs.current_filter()),
            can_log_in: self.login_registry.is_login_enabled(),
        };
        // Serialization fails only for maps with non-string keys, and the payload has none.
        Event::default().json_data(payload).unwrap_or_default()
    }
}
