//! Recognizes the keys of well-known session libraries, by their type, the shape of their ID and their content.
//!
//! A false match would silently discard an application's writes. A library's signature in the content therefore
//! decides, under any prefix. Without one, the name must have the library's whole default format, and the content must
//! be something that the library could have written.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_config::WriteAfterDeleteRule;

use super::{SessionLibrary, key_format, signature};
use crate::keyspace::{Encoding, KeyContent};

impl SessionLibrary {
    /// Identifies the session library that wrote a key.
    pub(crate) fn recognize(name: &[u8], content: &KeyContent<'_>) -> Option<Self> {
        signature::find(name, content).or_else(|| {
            key_format::find(name).filter(|library| signature::may_write(*library, name, content))
        })
    }

    /// Like [`Self::recognize`], for content that `INCR` or `SET NX` has written. The libraries with the most common
    /// names use neither.
    pub(super) fn recognize_despite_counter_or_lock(name: &[u8], content: &KeyContent<'_>) -> Option<Self> {
        signature::find(name, content).or_else(|| {
            Self::recognize(name, content).filter(|it| !matches!(it, Self::Express | Self::Flask))
        })
    }

    /// Returns whether [`Self::recognize`] finds a library with the rule `if_seen_absent`. Every read asks this, so it
    /// searches only the content that such a library could have written.
    #[inline]
    pub(super) fn recognizes_php_session(name: &[u8], content: &KeyContent<'_>) -> bool {
        let is_php = |library: Self| library.logout_rule() == WriteAfterDeleteRule::IfSeenAbsent;
        let has_php_value = || {
            matches!(content, KeyContent::String(value) if key_format::ends_with_laravel_id(name)
                || matches!(Encoding::detect(value).0, Encoding::PhpArray | Encoding::PhpSession))
        };
        (key_format::find(name).is_some_and(is_php) || has_php_value())
            && Self::recognize(name, content).is_some_and(is_php)
    }
}
