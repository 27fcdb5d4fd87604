//! Creates the sessions that the benchmarks read and write.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use sojourn_client::{Auth, Changes, Client, SessionId};
use sojourn_toolkit::error::CliError;

/// The namespace of all benchmark sessions.
pub(crate) const BENCH_NAMESPACE: &str = "bench";

/// The number and size of the attributes in a benchmark session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SessionShape {
    /// The number of attributes per session.
    pub(crate) attribute_count: u32,
    /// The size of each attribute value, in bytes.
    pub(crate) value_bytes: u32,
}

impl SessionShape {
    /// Returns the name of the attribute whose index is `number` modulo the attribute count.
    pub(crate) fn attribute_name(self, number: u64) -> String {
        format!("f{}", number % u64::from(self.attribute_count.max(1)))
    }

    /// Returns an attribute value that starts with the bytes of `number`, so that successive writes differ.
    pub(crate) fn attribute_value(self, number: u64) -> Bytes {
        let mut value = vec![0x61; self.value_bytes as usize];
        for (byte, digit) in value.iter_mut().zip(number.to_le_bytes()) {
            *byte = digit;
        }
        value.into()
    }

    /// Returns a `Changes` value that sets every attribute of a session with this shape.
    pub(crate) fn changes_setting_all_attributes(self) -> Changes {
        (0..u64::from(self.attribute_count)).fold(Changes::new(), |changes, field| {
            changes.set(self.attribute_name(field), self.attribute_value(field))
        })
    }
}

/// Whether benchmark sessions have a logged-in user.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum SessionAuthentication {
    /// The sessions have no login.
    Anonymous,
    /// Each session is logged in as a different user.
    DistinctUserPerSession,
}

/// The request timeout for creating one session during bulk creation, in milliseconds.
const CREATE_TIMEOUT_MS: u32 = 60_000;

/// Creates `count` sessions with the given absolute timeout. Each session is logged in as a different user.
pub(crate) async fn create_expiring_sessions(
    client: &Client,
    shape: SessionShape,
    count: usize,
    concurrency: usize,
    absolute_timeout: Duration,
) -> Result<Arc<[SessionId]>, CliError> {
    let lifetime_ms = u64::try_from(absolute_timeout.as_millis()).unwrap_or(u64::MAX);
    let create = |number| async move {
        let changes = shape.changes_setting_all_attributes().auth(Auth::new(format!("user-{number}")));
        let request = client.create(BENCH_NAMESPACE).changes(changes).absolute_timeout_ms(lifetime_ms);
        // Use a long timeout, because the node delays writes when its disk falls behind.
        let request = request.timeout_ms(CREATE_TIMEOUT_MS);
        Ok::<_, CliError>(request.await?.id)
    };
    let ids: Vec<SessionId> =
        stream::iter(0..count).map(create).buffer_unordered(concurrency).try_collect().await?;
    Ok(ids.into())
}

/// Creates `count` sessions, with up to `concurrency` requests in flight.
pub(crate) async fn create_sessions(
    client: &Client,
    shape: SessionShape,
    count: usize,
    concurrency: usize,
    login_mode: SessionAuthentication,
) -> Result<Arc<[SessionId]>, CliError> {
    let create = |number| async move {
        let changes = match login_mode {
            SessionAuthentication::Anonymous => shape.changes_setting_all_attributes(),
            SessionAuthentication::DistinctUserPerSession => {
                shape.changes_setting_all_attributes().auth(Auth::new(format!("user-{number}")))
            }
        };
        let created = client.create(BENCH_NAMESPACE).changes(changes).await?;
        Ok::<_, CliError>(created.id)
    };
    let ids: Vec<SessionId> =
        stream::iter(0..count).map(create).buffer_unordered(concurrency).try_collect().await?;
    Ok(ids.into())
}
