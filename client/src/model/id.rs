//! The secret session ID.

use std::fmt;
use std::sync::Arc;

/// A session ID. It is a secret: anyone who has it can use the session.
///
/// The `Debug` output hides it. [`SessionId::reveal`] is the only way to get its text, so you can easily find
/// every place that exposes an ID.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(Arc<str>);

impl SessionId {
    /// Wraps an ID from [`Created`](crate::Created) or from a cookie. The text is not validated here. A node
    /// rejects a malformed ID when you use it.
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self(text.into())
    }

    /// Returns the ID as text, for example to set a cookie. Keep it out of logs.
    #[must_use]
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl From<&str> for SessionId {
    fn from(text: &str) -> Self {
        Self::new(text)
    }
}

impl From<String> for SessionId {
    fn from(text: String) -> Self {
        Self(text.into())
    }
}

impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionId(..)")
    }
}
