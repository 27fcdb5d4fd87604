//! Creates the sessions that the benchmarks read and write.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use sojourn_client::{Auth, Changes, Client, SessionId};
use sojourn_toolkit::error::CliError;

/// The namespace of all benchmark sessions.
pub(crate) const NAMESPACE: &str = "bench";

/// The number and size of the attributes in a benchmark session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Content {
    /// The number of attributes per session.
    pub(crate) fields: u32,
    /// The size of each attribute value, in bytes.
    pub(crate) value_bytes: u32,
}

impl Content {
    /// Returns the name of attribute `number`, wrapping around at the attribute count.
    pub(crate) fn field(self, number: u64) -> String {
        format!("f{}", number % u64::from(self.fields.max(1)))
    }

    /// Returns an attribute value that starts with the bytes of `number`, so that successive writes differ.
    pub(crate) fn value(self, number: u64) -> Bytes {
        let mut value = vec![0x61; self.value_bytes as usize];
        for (byte, digit) in value.iter_mut().zip(number.to_le_bytes()) {
            *byte = digit;
        }
        value.into()
    }

    /// Returns changes that set every attribute of the session.
    pub(crate) fn whole(self) -> Changes {
        (0..u64::from(self.fields))
            .fold(Changes::new(), |changes, field| changes.set(self.field(field), self.value(field)))
    }
}

/// Whether benchmark sessions have a logged-in user.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Users {
    /// The sessions have no login.
    None,
    /// Each session is logged in as a different user.
    Each,
}

/// The request timeout for creating one session during bulk creation, in milliseconds.
const PATIENCE_MS: u32 = 60_000;

/// Creates `count` sessions with the given absolute timeout. Each session is logged in as a different user.
pub(crate) async fn create_until(
    client: &Client,
    content: Content,
    count: usize,
    callers: usize,
    ends_after: Duration,
) -> Result<Arc<[SessionId]>, CliError> {
    let ends_after_ms = u64::try_from(ends_after.as_millis()).unwrap_or(u64::MAX);
    let create = |number| async move {
        let changes = content.whole().auth(Auth::new(format!("user-{number}")));
        let call = client.create(NAMESPACE).changes(changes).absolute_timeout_ms(ends_after_ms);
        // Use a long timeout, because the node delays writes when its disk falls behind.
        let call = call.timeout_ms(PATIENCE_MS);
        Ok::<_, CliError>(call.await?.id)
    };
    let ids: Vec<SessionId> =
        stream::iter(0..count).map(create).buffer_unordered(callers).try_collect().await?;
    Ok(ids.into())
}

/// Creates `count` sessions, with up to `concurrency` requests in flight.
pub(crate) async fn create(
    client: &Client,
    content: Content,
    count: usize,
    callers: usize,
    users: Users,
) -> Result<Arc<[SessionId]>, CliError> {
    let create = |number| async move {
        let changes = match users {
            Users::None => content.whole(),
            Users::Each => content.whole().auth(Auth::new(format!("user-{number}"))),
        };
        let created = client.create(NAMESPACE).changes(changes).await?;
        Ok::<_, CliError>(created.id)
    };
    let ids: Vec<SessionId> =
        stream::iter(0..count).map(create).buffer_unordered(callers).try_collect().await?;
    Ok(ids.into())
}
