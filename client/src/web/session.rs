//! The session API that request handlers use.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::attribute_serde;
use super::error::WebError;
use super::request_session::RequestSession;
use crate::model::{Auth, Value};

/// The maximum length of a device name that nodes accept, in bytes.
const DEVICE_NAME_BYTES_MAX: usize = 128;

/// The session of one HTTP request, provided by [`SessionLayer`](super::SessionLayer). An axum handler takes
/// it as an argument, and other services get it from the request's extensions. Clones refer to the same
/// session.
///
/// - The session is loaded lazily, on the first read. A visitor who writes nothing gets no session and no
///   cookie.
/// - Changes are buffered and saved in one atomic write when the handler returns. Only values that differ
///   from what was read are written, so concurrent requests keep each other's changes. If the response status
///   is 500 or above, the buffered changes are discarded.
/// - A session that ended during the request is never resurrected. See [`OnEnded`](super::OnEnded).
/// - Two concurrent requests from a new visitor each create a session. The browser keeps the one whose
///   response arrives last, and the other expires.
/// - Changes made while the response body is being sent are rejected.
/// - If the browser disconnects, the server cancels the handler. A login, logout or save that has already
///   started still completes: see [`SessionLayer::finish_writes`](super::SessionLayer::finish_writes). With a
///   [`HalfCloseListener`](super::HalfCloseListener), the whole handler completes.
/// - If the handler reads or changes the session, the response is kept out of shared caches. See
///   [`WebSession::allow_shared_caching`].
#[derive(Clone)]
pub struct WebSession(pub(super) Arc<RequestSession>);

impl WebSession {
    /// Reads an attribute. Returns `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the session cannot be read, or if the attribute cannot be deserialized from JSON as `T`.
    pub async fn get<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, WebError> {
        self.0.load().await?;
        let state = self.0.state();
        state.attribute(name).map(|value| attribute_serde::decode_attribute(name, value)).transpose()
    }

    /// Sets an attribute to `value`, serialized as JSON. The change is saved when the handler returns.
    ///
    /// # Errors
    /// Fails if `value` cannot be serialized, or if the handler has already returned.
    pub fn insert<T: Serialize + ?Sized>(&self, name: &str, value: &T) -> Result<(), WebError> {
        let text = serde_json::to_string(value).map_err(|_| WebError::serialization_error(name))?;
        self.0.buffer_change(|changes| changes.set(name, Value::Json(text)))
    }

    /// Removes an attribute, if it exists. The change is saved when the handler returns.
    ///
    /// # Errors
    /// Fails if the handler has already returned.
    pub fn remove(&self, name: &str) -> Result<(), WebError> {
        self.0.buffer_change(|changes| changes.remove(name))
    }

    /// Reads all attributes into a struct, with one field per attribute.
    ///
    /// Give `T` the attribute `#[serde(default)]`, because a new visitor has no attributes. Do not use
    /// `#[serde(deny_unknown_fields)]`, because other code may store attributes in the same session.
    ///
    /// # Errors
    /// Fails if the session cannot be read, or if its attributes cannot be deserialized as `T`.
    pub async fn data<T: DeserializeOwned>(&self) -> Result<T, WebError> {
        self.0.load().await?;
        let attributes = self.0.state().attributes();
        attribute_serde::deserialize_attributes(&attributes)
    }

    /// Reads all attributes into a struct like [`WebSession::data`], and passes it to `change`. The fields
    /// that `change` modifies are saved when the handler returns. A field that becomes `None` or is no longer
    /// serialized is removed.
    ///
    /// # Errors
    /// Fails like [`WebSession::data`]. Also fails if `T` does not serialize as a struct, or if the handler
    /// has already returned.
    pub async fn update<T, R>(&self, change: impl FnOnce(&mut T) -> R) -> Result<R, WebError>
    where
        T: Serialize + DeserializeOwned,
    {
        let mut data: T = self.data().await?;
        let before = attribute_serde::serialize_to_fields(&data)?;
        let result = change(&mut data);
        let after = attribute_serde::serialize_to_fields(&data)?;
        self.0.buffer_change(|changes| attribute_serde::append_attribute_diff(changes, &before, after))?;
        Ok(result)
    }

    /// Reads a counter. Returns 0 if it does not exist.
    ///
    /// # Errors
    /// Fails if the session cannot be read.
    pub async fn counter(&self, name: &str) -> Result<i64, WebError> {
        self.0.load().await?;
        Ok(self.0.state().counter(name))
    }

    /// Adds to a counter. A negative amount subtracts, and additions from concurrent requests are summed. The
    /// change is saved when the handler returns.
    ///
    /// # Errors
    /// Fails if the handler has already returned.
    pub fn add(&self, counter: &str, amount: i64) -> Result<(), WebError> {
        self.0.buffer_change(|changes| changes.add(counter, amount))
    }

    /// Reads the members of a set.
    ///
    /// # Errors
    /// Fails if the session cannot be read.
    pub async fn members(&self, set: &str) -> Result<BTreeSet<Bytes>, WebError> {
        self.0.load().await?;
        Ok(self.0.state().members(set))
    }

    /// Adds a member to a set. The change is saved when the handler returns.
    ///
    /// # Errors
    /// Fails if the handler has already returned.
    pub fn add_member(&self, set: &str, member: impl Into<Bytes>) -> Result<(), WebError> {
        self.0.buffer_change(|changes| changes.add_member(set, member))
    }

    /// Removes a member from a set. The change is saved when the handler returns.
    ///
    /// # Errors
    /// Fails if the handler has already returned.
    pub fn remove_member(&self, set: &str, member: impl Into<Bytes>) -> Result<(), WebError> {
        self.0.buffer_change(|changes| changes.remove_member(set, member))
    }

    /// Returns the session's login (its principal, roles and other authentication state), or `None` if nobody
    /// has logged in.
    pub async fn auth(&self) -> Result<Option<Auth>, WebError> {
        self.0.load().await?;
        let auth = self.0.state().session().and_then(|session| session.auth.clone());
        Ok(auth.filter(|auth| !auth.principal.is_empty()))
    }

    /// Saves the buffered changes now, for a handler that must know that they are stored before it continues.
    /// Saved changes are not written again when the handler returns.
    ///
    /// # Errors
    /// Fails if the write was rejected or not confirmed. The layer does not retry it, and replaces a
    /// successful response with an error response.
    pub async fn save(&self) -> Result<(), WebError> {
        self.0.run_write_to_completion(|shared| async move { shared.save().await }).await
    }

    /// Declares that the response is the same for every user, although the handler used the session. The
    /// layer then leaves `Vary` and `Cache-Control` as the handler set them.
    ///
    /// By default, if the handler reads or changes the session, the response gets `Vary: Cookie` and
    /// `Cache-Control: private`, even if the visitor has no session. The layer removes `public`, `s-maxage`
    /// and headers such as `CDN-Cache-Control`, and keeps the handler's other directives.
    ///
    /// A response that sets the cookie or reports a failed write is always kept out of shared caches.
    pub fn allow_shared_caching(&self) {
        self.0.state().allows_shared_caching = true;
    }

    /// Like [`WebSession::log_in`], but also records a device name, such as the browser's `User-Agent`. The
    /// name appears in [`Client::list_sessions`](crate::Client::list_sessions) and is truncated to 128 bytes.
    ///
    /// # Errors
    /// Fails like [`WebSession::log_in`].
    pub async fn log_in_on_device(&self, auth: Auth, device: &str) -> Result<(), WebError> {
        let device = truncate_utf8(device, DEVICE_NAME_BYTES_MAX).to_owned();
        // An unset authentication time means that the user has just authenticated.
        let auth_time_ms = if auth.auth_time_ms == 0 { self.0.now_ms() } else { auth.auth_time_ms };
        let auth = Auth { auth_time_ms, ..auth };
        self.0.run_write_to_completion(|shared| async move { shared.log_in(auth, &device).await }).await
    }

    /// Logs a principal in. The login is written immediately, together with a new session ID, which prevents
    /// session fixation. Also call it for step-up authentication to a higher level. The device name is kept
    /// in that case.
    ///
    /// The session keeps its absolute deadline and its content, including concurrent writes from other
    /// requests and regions. If the session belonged to another principal, it is revoked and a new one is
    /// created.
    ///
    /// The old ID becomes invalid immediately. For `rotation_grace_ms`, requests that still use it see an
    /// empty session, fail with status 409 if they write, and leave the cookie alone so that the browser
    /// keeps the new ID.
    ///
    /// If two logins are concurrent, both succeed. One gets the session and the other gets a copy. The
    /// browser keeps the one whose response arrives last.
    ///
    /// # Errors
    /// Fails if the login was not written, or if the revocation of another principal's session was not
    /// confirmed. The user is then not logged in, and the layer replaces a successful response with an error
    /// response.
    ///
    /// [`Error::Partial`](crate::Error::Partial) means that the login was applied and the browser gets the
    /// new ID, but too few replicas confirmed it for the consistency level.
    pub async fn log_in(&self, auth: Auth) -> Result<(), WebError> {
        self.log_in_on_device(auth, "").await
    }

    /// Logs out immediately: revokes the session permanently, in every region, and removes the cookie.
    /// Buffered changes are discarded. If the browser sent several session cookies, from different domains or
    /// paths, all of their sessions are revoked. Without a session, this does nothing.
    ///
    /// A session that this region does not know is revoked too, because an unreachable region may have it.
    ///
    /// # Errors
    /// Fails if the revocation was not confirmed. The cookie is still removed, and a successful response is
    /// replaced with status 503, so that the user does not assume that the logout worked.
    ///
    /// [`WebError::Superseded`] means that a login has just replaced the ID. The cookie is then kept, and the
    /// browser's next request can log out with the new ID.
    pub async fn log_out(&self) -> Result<(), WebError> {
        self.0.run_write_to_completion(|shared| async move { shared.log_out().await }).await
    }
}

/// Returns the longest prefix of `text` that fits in `bytes_max` bytes and ends at a character boundary.
fn truncate_utf8(text: &str, bytes_max: usize) -> &str {
    let ends = text.char_indices().map(|(start, character)| start + character.len_utf8());
    let end = ends.take_while(|end| *end <= bytes_max).last().unwrap_or_default();
    text.get(..end).unwrap_or_default()
}

impl fmt::Debug for WebSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WebSession(..)")
    }
}
