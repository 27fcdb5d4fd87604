//! The sessions that the calls are about.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use sojourn_client::{Auth, Changes, Client, SessionId};
use sojourn_toolkit::error::CliError;

/// Their namespace.
pub(crate) const NAMESPACE: &str = "bench";

/// The shape of a session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Content {
    /// Attributes.
    pub(crate) fields: u32,
    /// Bytes of each value.
    pub(crate) value_bytes: u32,
}

impl Content {
    /// The name of an attribute.
    pub(crate) fn field(self, number: u64) -> String {
        format!("f{}", number % u64::from(self.fields.max(1)))
    }

    /// A value that differs from call to call.
    pub(crate) fn value(self, number: u64) -> Bytes {
        let mut value = vec![0x61; self.value_bytes as usize];
        for (byte, digit) in value.iter_mut().zip(number.to_le_bytes()) {
            *byte = digit;
        }
        value.into()
    }

    /// All attributes.
    pub(crate) fn whole(self) -> Changes {
        (0..u64::from(self.fields))
            .fold(Changes::new(), |changes, field| changes.set(self.field(field), self.value(field)))
    }
}

/// Whose the sessions are.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Users {
    /// Nobody has logged in.
    None,
    /// Each is the login of a user of its own.
    Each,
}

/// How long one of many sessions may take to be made.
const PATIENCE_MS: u32 = 60_000;

/// Makes sessions that end after a time whatever happens, each the login of a user of its own.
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
        // Writes wait while the disk falls behind.
        let call = call.timeout_ms(PATIENCE_MS);
        Ok::<_, CliError>(call.await?.id)
    };
    let ids: Vec<SessionId> =
        stream::iter(0..count).map(create).buffer_unordered(callers).try_collect().await?;
    Ok(ids.into())
}

/// Makes sessions, so many at a time.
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
