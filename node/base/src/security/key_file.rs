//! The content of a key file: one key, or the keys of its rotations.
//!
//! A rotation takes three steps, and every node must have loaded one before any node loads the next. The new key is
//! first only accepted, then it becomes active, and then the old key is retired. Nodes that are one step apart therefore
//! accept what the other one produces.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;

use serde::Deserialize;
use sojourn_files::text;
use zeroize::Zeroizing;

use super::keys::KeyError;
use super::{ClusterKey, KeyFingerprint};

/// A cluster key file keeps its retired keys. This is enough for a weekly rotation over 19 years.
const KEYS_MAX: usize = 1_000;
const HEADER: &str = "# Written by `sojourn keys rotate`. Do not edit it, and keep it secret.\n";

/// What a key protects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyKind {
    /// The secret that all nodes share.
    Cluster,
    /// The source of the keys that sign access tokens.
    Signing,
    /// The key that encrypts a node's data keys.
    Disk,
}

/// How a key is used. A file lists its keys in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyState {
    /// It only verifies old backups and audit logs.
    Retired,
    /// It is accepted, and was active before.
    Previous,
    /// It is used and accepted.
    Active,
    /// It is accepted, and becomes active next.
    Next,
}

/// The step that a rotation takes next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RotationStep {
    /// No rotation is in progress.
    Add,
    /// The new key becomes active.
    Activate,
    /// The old key is no longer accepted.
    Retire,
}

/// One key and its state.
#[derive(Clone, Debug)]
pub struct KeyEntry {
    /// `None` stands for the signing keys that are derived from the ID keys.
    pub key: Option<Arc<ClusterKey>>,
    /// How the key is used.
    pub state: KeyState,
}

/// A parsed key file.
#[derive(Clone, Debug)]
pub struct KeyFile {
    revision: u64,
    first: Arc<ClusterKey>,
    active: Arc<ClusterKey>,
    keys: Vec<KeyEntry>,
    signing_keys: Vec<KeyEntry>,
}

/// Why a key file is invalid. It never quotes the file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileError {
    /// The text is not a key, and does not look like a list of keys.
    #[error("it is not a key")]
    NotAKey,
    /// The TOML is invalid, or has an unknown field.
    #[error("line {0} is not as `sojourn keys rotate` writes it")]
    Syntax(usize),
    /// A key is missing, malformed or listed twice.
    #[error("each key must be 64 hexadecimal digits, and be listed once")]
    InvalidKey,
    /// The states do not describe a step of a rotation.
    #[error("each list must have one active key, after any retired and previous keys and before a next key")]
    InvalidStates,
    /// The file has too many keys, or the highest possible revision.
    #[error("it has reached the limit of {KEYS_MAX} keys, or the last revision")]
    Full,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FileText {
    revision: u32,
    key: Vec<EntryText>,
    #[serde(default)]
    signing_key: Vec<EntryText>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct EntryText {
    state: KeyState,
    secret: Option<String>,
}

impl KeyState {
    /// Returns the state as the file spells it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Retired => "retired",
            Self::Previous => "previous",
            Self::Active => "active",
            Self::Next => "next",
        }
    }
}

impl KeyEntry {
    /// Returns the key's fingerprint, or `None` for the derived signing keys.
    #[must_use]
    pub fn fingerprint(&self) -> Option<KeyFingerprint> {
        self.key.as_deref().map(ClusterKey::fingerprint)
    }

    fn parse(text: EntryText) -> Result<Self, KeyFileError> {
        let secret = text.secret.map(Zeroizing::new);
        let key = secret.map(|hex| ClusterKey::parse(&hex).ok_or(KeyFileError::InvalidKey)).transpose()?;
        Ok(Self { key: key.map(Arc::new), state: text.state })
    }
}

impl ClusterKey {
    /// Reads a key file that contains 64 hexadecimal digits. Surrounding whitespace is ignored. From a file that
    /// `sojourn keys rotate` has written, it returns the oldest key.
    ///
    /// # Errors
    /// Fails if the file cannot be read or has any other content.
    pub fn read(path: &Path) -> Result<Self, KeyError> {
        KeyFile::read(path).map(|file| file.first_key().duplicate())
    }
}

impl KeyFile {
    /// Reads and parses a file.
    ///
    /// # Errors
    /// The file is unreadable or invalid.
    pub fn read(path: &Path) -> Result<Self, KeyError> {
        let unreadable = |detail| KeyError::Unreadable { path: text::display_path(path), detail };
        let text = text::read(path).map_err(|error| unreadable(error.to_string()))?;
        Self::parse(&text).map_err(|error| match error {
            KeyFileError::NotAKey => KeyError::Malformed { path: text::display_path(path) },
            error => unreadable(error.to_string()),
        })
    }

    /// Parses 64 hexadecimal digits, or the result of [`Self::to_text`].
    ///
    /// # Errors
    /// The text is neither.
    pub fn parse(text: &str) -> Result<Self, KeyFileError> {
        if let Some(key) = ClusterKey::parse(text.trim()) {
            return Self::new(
                0,
                vec![KeyEntry { key: Some(key.into()), state: KeyState::Active }],
                Vec::new(),
            );
        }
        if !text.contains("[[key]]") {
            return Err(KeyFileError::NotAKey);
        }
        // The parser's message quotes the line, which may contain a key.
        let file: FileText = toml::from_str(text).map_err(|error| {
            let before = text.bytes().take(error.span().map_or(0, |span| span.start));
            KeyFileError::Syntax(before.filter(|byte| *byte == b'\n').count() + 1)
        })?;
        let parse_all = |entries: Vec<EntryText>| entries.into_iter().map(KeyEntry::parse).collect();
        let keys: Result<_, _> = parse_all(file.key);
        Self::new(file.revision.into(), keys?, parse_all(file.signing_key)?)
    }

    fn new(
        revision: u64,
        keys: Vec<KeyEntry>,
        mut signing_keys: Vec<KeyEntry>,
    ) -> Result<Self, KeyFileError> {
        if signing_keys.is_empty() {
            signing_keys.push(KeyEntry { key: None, state: KeyState::Active });
        }
        if keys.len() > KEYS_MAX || revision > u32::MAX.into() {
            return Err(KeyFileError::Full);
        }
        let has_retired_signing_key = signing_keys.iter().any(|entry| entry.state == KeyState::Retired);
        if !is_step_of_rotation(&keys) || !is_step_of_rotation(&signing_keys) || has_retired_signing_key {
            return Err(KeyFileError::InvalidStates);
        }
        let fingerprints: BTreeSet<_> = keys.iter().chain(&signing_keys).map(KeyEntry::fingerprint).collect();
        if fingerprints.len() < keys.len() + signing_keys.len() || keys.iter().any(|it| it.key.is_none()) {
            return Err(KeyFileError::InvalidKey);
        }
        let key_of =
            |entry: Option<&KeyEntry>| entry.and_then(|it| it.key.clone()).ok_or(KeyFileError::InvalidKey);
        let first = key_of(keys.first())?;
        let active = key_of(keys.iter().find(|entry| entry.state == KeyState::Active))?;
        Ok(Self { revision, first, active, keys, signing_keys })
    }

    /// Formats the file.
    #[must_use]
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut text = Zeroizing::new(format!("{HEADER}revision = {}\n", self.revision));
        for (table, entries) in [("key", &self.keys), ("signing_key", &self.signing_keys)] {
            for entry in entries.iter().filter(|_| entries.iter().any(|it| it.key.is_some())) {
                // Writing to a string cannot fail.
                let _ = writeln!(text, "\n[[{table}]]\nstate = \"{}\"", entry.state.as_str());
                if let Some(key) = &entry.key {
                    let _ = writeln!(text, "secret = \"{}\"", *key.to_hex());
                }
            }
        }
        text
    }

    /// Returns the number of rotation steps that the file has taken.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the oldest key. In a cluster key file it never changes, because it identifies the cluster and hashes names.
    #[must_use]
    pub fn first_key(&self) -> &ClusterKey {
        &self.first
    }

    /// Returns the cluster key or disk key that is in use.
    #[must_use]
    pub fn active_key(&self) -> &ClusterKey {
        &self.active
    }

    /// Returns the cluster keys or disk keys, oldest first.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &ClusterKey> {
        self.keys.iter().filter_map(|entry| entry.key.as_deref())
    }

    /// Returns the keys of one kind with their states, oldest first.
    #[must_use]
    pub fn entries(&self, kind: KeyKind) -> &[KeyEntry] {
        if kind == KeyKind::Signing { &self.signing_keys } else { &self.keys }
    }

    /// Returns the keys of one kind that are not retired, starting with the active one.
    pub fn accepted_entries(&self, kind: KeyKind) -> impl Iterator<Item = &KeyEntry> {
        [KeyState::Active, KeyState::Next, KeyState::Previous]
            .into_iter()
            .filter_map(move |state| self.entries(kind).iter().find(|entry| entry.state == state))
    }

    /// Returns what [`Self::advance`] would do.
    #[must_use]
    pub fn next_step(&self, kind: KeyKind) -> RotationStep {
        let has = |state| self.entries(kind).iter().any(|entry| entry.state == state);
        if has(KeyState::Next) {
            RotationStep::Activate
        } else if has(KeyState::Previous) {
            RotationStep::Retire
        } else {
            RotationStep::Add
        }
    }

    /// Returns the file after the next step of a rotation. The first step turns `random` into the new key.
    ///
    /// # Errors
    /// The file is full.
    pub fn advance(&self, kind: KeyKind, random: [u8; 32]) -> Result<Self, KeyFileError> {
        let mut keys = self.keys.clone();
        let mut signing_keys = self.signing_keys.clone();
        let entries = if kind == KeyKind::Signing { &mut signing_keys } else { &mut keys };
        let step = self.next_step(kind);
        if step == RotationStep::Add {
            entries
                .push(KeyEntry { key: Some(ClusterKey::from_bytes(random).into()), state: KeyState::Next });
        }
        // Only its own node uses a disk key, so no other node has to accept it first.
        let activates =
            step == RotationStep::Activate || (step == RotationStep::Add && kind == KeyKind::Disk);
        for entry in entries.iter_mut() {
            entry.state = match entry.state {
                KeyState::Previous => KeyState::Retired,
                KeyState::Active if activates => KeyState::Previous,
                KeyState::Next if activates => KeyState::Active,
                unchanged => unchanged,
            };
        }
        entries.retain(|entry| entry.state != KeyState::Retired || kind == KeyKind::Cluster);
        Self::new(self.revision + 1, keys, signing_keys)
    }

    /// Returns everything about the file that is not secret. Equal files have equal summaries.
    #[must_use]
    pub fn summary(&self) -> (u64, Vec<(Option<KeyFingerprint>, &'static str)>) {
        let entries = self.keys.iter().chain(&self.signing_keys);
        (self.revision, entries.map(|entry| (entry.fingerprint(), entry.state.as_str())).collect())
    }
}

fn is_step_of_rotation(entries: &[KeyEntry]) -> bool {
    use KeyState::{Active, Next, Previous, Retired};
    let states: Vec<_> = entries.iter().map(|entry| entry.state).skip_while(|it| *it == Retired).collect();
    matches!(states[..], [Active] | [Active, Next] | [Previous, Active])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn plain() -> KeyFile {
        KeyFile::parse(&"0f".repeat(32)).unwrap()
    }

    fn accepted(file: &KeyFile, kind: KeyKind) -> Vec<Option<KeyFingerprint>> {
        file.accepted_entries(kind).map(KeyEntry::fingerprint).collect()
    }

    #[test]
    fn reads_key_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cluster.key");
        std::fs::write(&path, format!("{}\n", "0f".repeat(32))).unwrap();
        assert_eq!(*ClusterKey::read(&path).unwrap().to_hex(), "0f".repeat(32));
    }

    #[test]
    fn rejects_malformed_key_file_without_leaking_contents() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cluster.key");
        for text in ["", "secret-but-short", &"0g".repeat(32), &"0f".repeat(33)] {
            std::fs::write(&path, text).unwrap();
            let message = ClusterKey::read(&path).unwrap_err().to_string();
            assert!(message.contains("64 hexadecimal digits"), "{message}");
            assert!(text.is_empty() || !message.contains(text));
        }
        assert!(matches!(ClusterKey::read(&dir.path().join("none")), Err(KeyError::Unreadable { .. })));
    }

    proptest! {
        #[test]
        fn adjacent_steps_accept_each_others_active_keys(rotates_signing in prop::collection::vec(any::<bool>(), 0..40)) {
            let mut file = plain();
            for (number, is_signing) in (100..).zip(rotates_signing) {
                let kind = if is_signing { KeyKind::Signing } else { KeyKind::Cluster };
                let next = KeyFile::parse(&file.advance(kind, [number; 32]).unwrap().to_text()).unwrap();
                for kind in [KeyKind::Cluster, KeyKind::Signing] {
                    prop_assert!(accepted(&file, kind).contains(&accepted(&next, kind)[0]));
                    prop_assert!(accepted(&next, kind).contains(&accepted(&file, kind)[0]));
                }
                prop_assert_eq!(next.first_key().fingerprint(), plain().first_key().fingerprint());
                prop_assert_eq!(next.revision(), file.revision() + 1);
                file = next;
            }
        }

        #[test]
        fn fuzz_errors_never_quote_a_key(at in 0_usize..400, inserted in ".{1,3}") {
            let file = plain().advance(KeyKind::Cluster, [0x0f ^ 0xff; 32]).unwrap();
            let mut text = file.to_text().to_string();
            text.insert_str(at.min(text.len()), &inserted);
            if let Err(error) = KeyFile::parse(&text) {
                let message = format!("{error} {error:?}");
                prop_assert!(!message.contains("0f0f") && !message.contains("f0f0"));
            }
        }
    }

    #[test]
    fn finished_rotation_rejects_the_old_key() {
        for (kind, steps, kept) in [(KeyKind::Cluster, 3, 2), (KeyKind::Signing, 3, 1), (KeyKind::Disk, 2, 1)]
        {
            let file = (0..steps).fold(plain(), |file, _| file.advance(kind, [1; 32]).unwrap());
            assert_eq!(file.next_step(kind), RotationStep::Add);
            assert_eq!(accepted(&file, kind), [Some(ClusterKey::from_bytes([1; 32]).fingerprint())]);
            assert_eq!(file.entries(kind).len(), kept);
        }
    }

    #[test]
    fn rejects_edited_files() {
        let text = plain().advance(KeyKind::Cluster, [1; 32]).unwrap().to_text();
        let error = |from: &str, to: &str| KeyFile::parse(&text.replace(from, to)).unwrap_err();
        assert_eq!(error("next", "active"), KeyFileError::InvalidStates);
        assert_eq!(error("active", "retired"), KeyFileError::InvalidStates);
        assert_eq!(error(&"01".repeat(32), &"0f".repeat(32)), KeyFileError::InvalidKey);
        assert_eq!(error("next", "soon"), KeyFileError::Syntax(9));
        assert_eq!(KeyFile::parse(&text.replace('\n', "\r\n")).unwrap().revision(), 1);
    }
}
