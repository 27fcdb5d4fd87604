//! Reduces a key name to a pattern without its IDs, user names and email addresses.
//!
//! A name consists of fields between colons, and a field of tokens between separators. The last token is always
//! dropped. A word that is not in the vocabulary may be an application's name or a user's, which only a comparison
//! with other keys can show, so it is kept separate until [`super::disclosure`] decides.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use std::fmt;

use memchr::memmem;
use serde::{Deserialize, Serialize};

use super::vocabulary::{is_public_word, looks_like_word, precedes_identity};

/// Only this much of a name is examined.
pub(super) const NAME_BYTES_MAX: usize = 512;
const PATTERN_BYTES_MAX: usize = 96;
const GENERATED_ID_LEN_MIN: usize = 16;
const SEPARATORS: &[u8] = b"._-/|{}# ";
/// Spring's index keys continue with a user name, which may contain anything.
const INDEX_MARKER: &[u8] = b":index:";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Part {
    Public(String),
    /// A word that may identify somebody.
    Word(String),
    Masked,
}

/// The start of a key name, in which `*` replaces whatever varies.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Pattern(Vec<Part>);

/// What [`split_name`] knows about a key in addition to its name.
#[derive(Clone, Copy, Default)]
pub(super) struct NameContext<'a> {
    /// The length of the prefix that the operator has named, in a rule or an option.
    pub(super) public_len: usize,
    /// The user that the key's content names.
    pub(super) user: Option<&'a str>,
}

pub(super) struct SplitName {
    pub(super) pattern: Pattern,
    pub(super) ends_with_generated_id: bool,
    /// Whether the last field is a word, and the one before it a generated ID.
    pub(super) has_id_before_suffix: bool,
}

pub(super) fn split_name(name: &[u8], context: NameContext<'_>) -> SplitName {
    let (public, rest) = name.split_at(context.public_len.min(name.len()));
    let is_truncated = rest.len() > NAME_BYTES_MAX;
    let mut rest = &rest[..rest.len().min(NAME_BYTES_MAX)];
    if let Some(start) = memmem::find(rest, INDEX_MARKER) {
        rest = &rest[..start + INDEX_MARKER.len()];
    }
    let mut builder = Builder { user: context.user, ..Builder::default() };
    let public = String::from_utf8_lossy(public);
    builder.follows_identity_word = public
        .rsplit(|it: char| !it.is_ascii_alphanumeric())
        .find(|it| !it.is_empty())
        .is_some_and(precedes_identity);
    builder.pattern.push_public(&public);
    let mut fields = rest.split(|byte| *byte == b':').peekable();
    let mut tail: &[u8] = &[];
    while let Some(field) = fields.next() {
        if builder.pattern.len() > public.len() + PATTERN_BYTES_MAX {
            break;
        }
        let Some(next) = fields.peek() else {
            tail = builder.add_field(field, true);
            break;
        };
        if builder.is_version(field, next) {
            builder.pattern.push_public(&String::from_utf8_lossy(field));
        } else if !builder.add_field(field, false).is_empty() {
            builder.mask();
        }
        builder.pattern.push_public(":");
    }
    SplitName {
        pattern: builder.pattern,
        ends_with_generated_id: !is_truncated && is_generated_id(tail),
        has_id_before_suffix: looks_like_word(&String::from_utf8_lossy(tail))
            && rest.rsplit(|byte| *byte == b':').nth(1).is_some_and(is_generated_id),
    }
}

fn is_generated_id(text: &[u8]) -> bool {
    // Redis Cluster's hash tags enclose an ID in braces.
    let text = text.strip_prefix(b"{").unwrap_or(text);
    let text = text.strip_suffix(b"}").unwrap_or(text);
    let is_random = text.iter().any(u8::is_ascii_digit)
        || text.iter().any(u8::is_ascii_uppercase) && text.iter().any(u8::is_ascii_lowercase);
    text.len() >= GENERATED_ID_LEN_MIN
        && is_random
        && text.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_,+/=".contains(byte))
}

fn starts_with_public_word(text: &[u8]) -> bool {
    let token = text.split(|byte| !byte.is_ascii_alphanumeric()).next().unwrap_or_default();
    token.len() > 2 && is_public_word(&String::from_utf8_lossy(token))
}

#[derive(Default)]
struct Builder<'a> {
    pattern: Pattern,
    user: Option<&'a str>,
    follows_identity_word: bool,
}

impl Builder<'_> {
    /// Recognizes the version numbers in Django's `:1:` and Rack's `2::`.
    fn is_version(&self, field: &[u8], next: &[u8]) -> bool {
        match field {
            b"1" => self.pattern.0 == [Part::Public(":".to_owned())] || next.starts_with(b"django."),
            b"2" => next.is_empty(),
            _ => false,
        }
    }

    fn mask(&mut self) {
        self.pattern.0.push(Part::Masked);
        self.follows_identity_word = false;
    }

    /// Adds the leading words of a field, and returns the remainder.
    fn add_field<'f>(&mut self, field: &'f [u8], is_last: bool) -> &'f [u8] {
        if self.is_personal(field) {
            return field;
        }
        let mut rest = field;
        while self.pattern.len() <= 2 * PATTERN_BYTES_MAX {
            let token_len = rest.iter().take_while(|byte| byte.is_ascii_alphanumeric()).count();
            let (token, after) = rest.split_at(token_len);
            let separator_len = after.iter().take_while(|byte| SEPARATORS.contains(byte)).count();
            let (separator, after) = after.split_at(separator_len);
            let is_delimited = !separator.is_empty() || !is_last && after.is_empty();
            // A generated ID can start with a separator, or with a character or two and a separator.
            let may_be_short = !is_last || token.is_empty() && starts_with_public_word(after);
            if rest.is_empty()
                || !is_delimited
                || !self.add_word(&String::from_utf8_lossy(token), may_be_short)
            {
                break;
            }
            self.pattern.push_public(&String::from_utf8_lossy(separator));
            rest = after;
        }
        rest
    }

    /// Returns whether a field contains an email address or the key's user. A numeric user ID is no word anyway.
    fn is_personal(&self, field: &[u8]) -> bool {
        let is_boundary = |index: Option<usize>| {
            !index.and_then(|index| field.get(index)).is_some_and(u8::is_ascii_alphanumeric)
        };
        let contains_word = |user: &str| {
            memmem::find_iter(field, user)
                .any(|start| is_boundary(start.checked_sub(1)) && is_boundary(Some(start + user.len())))
        };
        field.contains(&b'@')
            || memmem::find(field, b"%40").is_some()
            || self.user.filter(|user| user.contains(char::is_alphabetic)).is_some_and(contains_word)
    }

    fn add_word(&mut self, token: &str, may_be_short: bool) -> bool {
        if token.is_empty() {
            return may_be_short;
        }
        let is_word = looks_like_word(token) || may_be_short && token.len() <= 2;
        if (is_word || token.len() > 2) && is_public_word(token) {
            self.pattern.push_public(token);
        } else if is_word && !self.follows_identity_word && !self.pattern.is_masked() {
            self.pattern.0.push(Part::Word(token.to_owned()));
        } else {
            return false;
        }
        self.follows_identity_word = precedes_identity(token);
        true
    }
}

impl Pattern {
    fn push_public(&mut self, text: &str) {
        match self.0.last_mut() {
            _ if text.is_empty() => {}
            Some(Part::Public(last)) => last.push_str(text),
            _ => self.0.push(Part::Public(text.to_owned())),
        }
    }

    fn texts(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|part| match part {
            Part::Public(text) | Part::Word(text) => text.as_str(),
            Part::Masked => "*",
        })
    }

    fn len(&self) -> usize {
        self.texts().map(str::len).sum()
    }

    pub(crate) fn is_masked(&self) -> bool {
        self.0.contains(&Part::Masked)
    }

    /// Returns the text before the first `*`, which is the longest prefix that a rule can have.
    pub(super) fn fixed_start(&self) -> String {
        self.texts()
            .zip(&self.0)
            .take_while(|(_, part)| **part != Part::Masked)
            .map(|(text, _)| text)
            .collect()
    }

    pub(super) fn has_words(&self) -> bool {
        self.0.iter().any(|part| matches!(part, Part::Word(_)))
    }

    /// Returns the pattern with `*` for each word that is not in the vocabulary.
    pub(super) fn without_words(&self) -> Self {
        self.mask_words(|_| true)
    }

    /// Masks the unknown words after the first field. Only an application's name is worth keeping.
    pub(super) fn without_inner_words(&self) -> Self {
        let first_colon = self.texts().position(|text| text.contains(':')).unwrap_or(usize::MAX);
        self.mask_words(|index| index > first_colon)
    }

    fn mask_words(&self, is_affected: impl Fn(usize) -> bool) -> Self {
        let mask = |(index, part): (usize, &Part)| match part {
            Part::Word(_) if is_affected(index) => Part::Masked,
            part => part.clone(),
        };
        Self(self.0.iter().enumerate().map(mask).collect())
    }

    /// Returns whether a key with this pattern can start with `prefix`. After the first field, `*` can be any word.
    pub(super) fn may_start_with(&self, prefix: &str) -> bool {
        let text = self.to_string();
        let mut fields = text.split(':');
        let mut wanted = prefix.split(':').enumerate().peekable();
        while let Some((index, wanted_field)) = wanted.next() {
            let Some(field) = fields.next() else { return false };
            let is_match = match field.split_once('*') {
                Some((start, _)) if index > 0 && wanted_field.starts_with(start) => true,
                _ if wanted.peek().is_none() => field.starts_with(wanted_field),
                _ => field == wanted_field,
            };
            if !is_match {
                return false;
            }
        }
        true
    }

    /// Returns whether this pattern only adds words and separators to the last field of `shorter`. That happens when
    /// a generated ID starts like a word.
    pub(super) fn extends_last_field_of(&self, shorter: &Self) -> bool {
        let text = self.to_string();
        let added = text.strip_prefix(&shorter.to_string());
        added.is_some_and(|added| added.ends_with(['_', '-', '/']) && !added.contains(':'))
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.texts().try_for_each(|text| f.write_str(text))
    }
}
