//! Streams the cluster state and this node's log to the console page as server-sent events.

use std::convert::Infallible;
use std::time::Duration;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::sse::{Event, Sse};
use futures::Stream;
use futures::stream;
use serde::Serialize;
use sojourn_base::telemetry::LogEvent;
use sojourn_base::transport::Slot;

use super::login::{Refusal, login_required, starting};
use super::{Console, Shown};

/// The interval between events.
const INTERVAL: Duration = Duration::from_secs(1);

/// The JSON payload of one server-sent event.
#[derive(Serialize)]
struct Told<'a> {
    cluster: &'a super::state::ClusterState,
    /// The log lines since the previous event.
    log: Vec<LogEvent>,
    log_filter: Option<String>,
    /// Whether a console password is configured.
    can_log_in: bool,
}

struct Follow {
    console: Shown,
    /// The sequence number of the last log line that was sent.
    logged: u64,
    is_first: bool,
    slot: Slot,
    /// The request headers, if the viewer was logged in. The stream ends when that login does.
    login: Option<HeaderMap>,
}

pub(super) async fn events(
    State(console): State<Shown>,
    headers: HeaderMap,
) -> Result<Sse<impl Stream<Item = Result<Event, Infallible>>>, Refusal> {
    let shown = console.get().ok_or_else(starting)?;
    let login = shown.logins.has_login(&headers).then_some(headers);
    let viewers = if login.is_some() { Some(&shown.operators) } else { shown.anonymous_viewers.as_ref() };
    let slot = viewers.ok_or_else(login_required)?.acquire().await;
    let follow = Follow { console, logged: 0, is_first: true, slot, login };
    Ok(Sse::new(stream::unfold(follow, |mut follow| async move {
        if !std::mem::take(&mut follow.is_first) {
            tokio::time::sleep(INTERVAL).await;
        }
        let console = follow.console.get()?;
        if follow.slot.evicted.is_cancelled()
            || follow.login.as_ref().is_some_and(|login| !console.logins.has_login(login))
        {
            return None;
        }
        let event = console.event(&mut follow.logged).await;
        Some((Ok(event), follow))
    })))
}

impl Console {
    async fn event(&self, logged: &mut u64) -> Event {
        let log = self.logs.as_ref().map_or_else(Vec::new, |logs| logs.events().after(*logged));
        *logged = log.last().map_or(*logged, |event| event.number);
        let told = Told {
            cluster: &*self.survey.state().await,
            log,
            log_filter: self.logs.as_ref().map(|logs| logs.filter()),
            can_log_in: self.logins.are_possible(),
        };
        // Serialization fails only for maps with non-string keys, and the payload has none.
        Event::default().json_data(told).unwrap_or_default()
    }
}
