//! A Sojourn-backed session store for the `tower-sessions` crate.

mod cookie_age;
mod fingerprint;
mod logout_retries;
mod record;
mod record_data;
mod save_history;
mod successor;

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use tower_sessions::cookie::time::OffsetDateTime;
use tower_sessions::session::{Id, Record};
use tower_sessions::{SessionStore, session_store};

use crate::client::Client;
use crate::error::Error;
use crate::model::SessionId;
use fingerprint::SessionFingerprint;
use logout_retries::LogoutRetrier;
use record::{LoadedSessionSnapshot, changes_for_new_session, take_loaded_session_snapshot};
use save_history::SavedSessionFingerprintCache;
use successor::{is_placeholder, stored_id};

pub use cookie_age::CookieAge;

/// The maximum number of session IDs to try when creating a session. `tower-sessions` generates 128 random
/// bits, so even one collision is very unlikely.
const CREATE_ATTEMPTS_MAX: usize = 3;
const DELETE_REVOCATION_REASON: &str = "deleted";

/// A session store for [`tower_sessions`], backed by Sojourn.
///
/// ```no_run
/// # use sojourn_client::{Client, ClientConfig, SojournStore, TlsConfig};
/// # use tower_sessions::SessionManagerLayer;
/// # async fn serve(config: ClientConfig, app: axum::Router) -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::connect(config).await?;
/// let sessions = SessionManagerLayer::new(SojournStore::new(client, "shop"));
/// let app = app.layer(sessions);
/// # let _: axum::Router = app;
/// # Ok(())
/// # }
/// ```
///
/// - Each session key is stored as a separate JSON attribute. `save` writes only the keys that changed since
///   this request last loaded or saved the session. Concurrent requests that change different keys do not
///   overwrite each other, even in different regions.
/// - If another application stored JSON that `serde_json` cannot parse (an unpaired surrogate, a number
///   beyond `f64`, or 128 levels of nesting), it is loaded as a string that contains the document. Values
///   that a request does not change are preserved exactly.
/// - `save` never resurrects a session. It fails if the session was revoked or has expired in the meantime.
/// - `delete` revokes the session permanently, in every region. If a node cannot accept that yet because it
///   does not know the session, `delete` succeeds and is retried in the background for up to ten minutes.
/// - A session that may exist only in an unreachable region loads as empty, and the browser keeps its cookie.
///   Data that is saved meanwhile is dropped if that session returns. `cycle_id`, `flush` and `clear` revoke it.
/// - The framework generates session IDs, so the namespace must allow adopted IDs.
/// - The most recently saved expiry becomes the session's idle timeout, whether it is longer or shorter than
///   before. It is rounded up to whole seconds and limited by the namespace's policy. Use [`CookieAge`] to
///   apply that limit to the cookie. `save` extends the idle timeout, but `load` does not. The absolute
///   deadline never moves: see [`SojournStore::absolute_timeout_ms`].
/// - The application's clock does not need to agree with the nodes' clocks.
/// - Exceeding a limit, such as the maximum value size, fails with [`session_store::Error::Encode`], and the
///   message states the limit. All other failures are [`session_store::Error::Backend`]. To respond with your
///   own status code, save in the handler and undo the change if saving fails. Otherwise the layer saves
///   again after the handler and responds with 500.
///
/// Do not wrap this store in `CachingSessionStore`. The cache would hide writes from other regions, including
/// revocations.
#[derive(Clone)]
pub struct SojournStore {
    client: Client,
    namespace: String,
    absolute_timeout_ms: Option<u64>,
    last_save_cache: Arc<SavedSessionFingerprintCache>,
    logout_retries: Arc<LogoutRetrier>,
}

impl SojournStore {
    /// Creates a store for a namespace. The name must have 1 to 64 characters from `[a-z0-9_.-]`.
    #[must_use]
    pub fn new(client: Client, namespace: impl Into<String>) -> Self {
        Self {
            client,
            namespace: namespace.into(),
            absolute_timeout_ms: None,
            last_save_cache: Arc::default(),
            logout_retries: Arc::default(),
        }
    }

    /// Sets the maximum lifetime of a session regardless of activity, in milliseconds. The namespace's policy
    /// provides the default and the upper limit. If the application creates a session with a longer
    /// `tower-sessions` expiry, that expiry is used instead.
    ///
    /// After a logout or idle timeout, nodes keep a tombstone of a few bytes for the rest of this lifetime.
    #[must_use]
    pub fn absolute_timeout_ms(mut self, timeout_ms: u64) -> Self {
        self.absolute_timeout_ms = Some(timeout_ms);
        self
    }

    async fn try_create_session(&self, record: &Record, loaded: &LoadedSessionSnapshot) -> Result<(), Error> {
        let idle_ms = ms_until_expiry(record.expiry_date);
        let created = self
            .client
            .create(&self.namespace)
            .adopted_id(&to_session_id(&record.id))
            .idle_timeout_ms(idle_ms)
            .absolute_timeout_ms(self.absolute_timeout_ms.map_or(u64::MAX, |ms| ms.max(idle_ms)))
            .clamp_timeouts()
            .changes(changes_for_new_session(loaded, &record.data)?);
        let session = created.await?.session;
        cookie_age::cap_session_expiry(session.expires_at_ms.saturating_sub(session.last_seen_ms));
        Ok(())
    }

    async fn save_changes(&self, record: &Record) -> Result<(), Error> {
        let mut data = record.data.clone();
        let (loaded, cleared_unreachable) = if let Some(loaded) = take_loaded_session_snapshot(&mut data) {
            (loaded, None)
        } else {
            // The application cleared the record, which also removed the baseline. Use the stored session instead.
            let mut stored = self.look_up(record.id).await?;
            (take_loaded_session_snapshot(&mut stored.record.data).unwrap_or_default(), stored.unreachable)
        };
        let last_save = self.last_save_cache.last_saved_fingerprint(record);
        let mut generation = loaded.generation;
        if is_placeholder(&loaded) {
            // With `with_always_save`, mere browsing saves too.
            if data.is_empty() && last_save.is_none() && cleared_unreachable.is_none() {
                return Ok(());
            }
            generation = self.open_successor(record.id, generation, record.expiry_date).await?;
        }
        // Clearing the record may be a logout, so the session must not return with its region.
        if let Some(unreachable) = cleared_unreachable {
            self.revoke_for_successor(record.id, unreachable).await?;
        }
        // Compare against this request's previous save if there was one, and otherwise against what it
        // loaded.
        let fingerprint = last_save
            .unwrap_or_else(|| Arc::new(SessionFingerprint::new(&loaded.attributes, loaded.idle_timeout_ms)));
        let changes = fingerprint.changes_needed_to_match(&data)?;
        let id = stored_id(record.id, generation);
        let idle_timeout_ms = ms_until_expiry(record.expiry_date);
        // Send the idle timeout only if this request changed it, so that a concurrent request's change is not
        // overwritten.
        let timeout_changed = idle_timeout_ms != fingerprint.idle_timeout_ms;
        let should_record = timeout_changed || !changes.is_empty();
        let saved = if changes.is_empty() {
            let touch = self.client.touch(&self.namespace, &id);
            let touch = if timeout_changed { touch.idle_timeout_ms(idle_timeout_ms) } else { touch };
            touch.send_and_return_raw_response().await.map(|touched| touched.expires_after_ms)
        } else {
            let update = self.client.update(&self.namespace, &id, changes).touch();
            let update = if timeout_changed { update.idle_timeout_ms(idle_timeout_ms) } else { update };
            update.send_and_return_raw_response().await.map(|updated| updated.expires_after_ms)
        };
        // A partial success was still applied, so the next save must not write these changes again.
        if should_record && matches!(saved, Ok(_) | Err(Error::Partial(_))) {
            self.last_save_cache
                .store_last_saved_fingerprint(record, SessionFingerprint::new(&data, idle_timeout_ms));
        }
        // Nodes of the first release report 0, which means unknown.
        if let expires_after_ms @ 1.. = saved? {
            cookie_age::cap_session_expiry(expires_after_ms);
        }
        Ok(())
    }
}

#[async_trait]
impl SessionStore for SojournStore {
    async fn create(&self, record: &mut Record) -> session_store::Result<()> {
        // After an ID change, the new session needs all of the data. The old baseline is used only to
        // preserve the original encoding of unchanged values.
        let loaded = take_loaded_session_snapshot(&mut record.data).unwrap_or_default();
        self.last_save_cache.remove(record);
        for _ in 0..CREATE_ATTEMPTS_MAX {
            match self.try_create_session(record, &loaded).await {
                Err(Error::AlreadyExists) => record.id = Id::default(),
                Err(error) => return Err(to_store_error(&error)),
                Ok(()) => {
                    let baseline = LoadedSessionSnapshot::for_created_session(
                        &loaded,
                        &record.data,
                        ms_until_expiry(record.expiry_date),
                    );
                    baseline
                        .embed_in_record_data(&mut record.data)
                        .map_err(|error| to_store_error(&error))?;
                    return Ok(());
                }
            }
        }
        Err(to_store_error(&Error::AlreadyExists))
    }

    async fn save(&self, record: &Record) -> session_store::Result<()> {
        self.save_changes(record).await.map_err(|error| to_store_error(&error))
    }

    async fn load(&self, id: &Id) -> session_store::Result<Option<Record>> {
        match self.look_up(*id).await {
            Ok(found) => Ok(Some(found.record)),
            Err(error) if error.is_gone() => Ok(None),
            Err(error) => Err(to_store_error(&error)),
        }
    }

    async fn delete(&self, id: &Id) -> session_store::Result<()> {
        self.revoke_cookie(*id).await.map_err(|error| to_store_error(&error))
    }
}

fn to_store_error(error: &Error) -> session_store::Error {
    match error {
        Error::LimitExceeded(_) => session_store::Error::Encode(error.to_string()),
        _ => session_store::Error::Backend(error.to_string()),
    }
}

fn to_session_id(id: &Id) -> SessionId {
    SessionId::from(id.to_string())
}

/// Returns the time from now until `expiry`, in milliseconds, rounded up to whole seconds. The minimum is one
/// second.
///
/// The result is used as the session's idle timeout. The rounding hides the time spent handling the request,
/// which would otherwise make the timeout appear to change at every save.
fn ms_until_expiry(expiry: OffsetDateTime) -> u64 {
    let remaining_ms = (expiry - OffsetDateTime::now_utc()).whole_milliseconds();
    u64::try_from(remaining_ms).unwrap_or_default().div_ceil(1_000).max(1).saturating_mul(1_000)
}

impl fmt::Debug for SojournStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SojournStore").field("namespace", &self.namespace).finish_non_exhaustive()
    }
}
