//! Reads passwords from files, and reloads them while the node runs.

use std::collections::BTreeMap;
use std::path::PathBuf;

use parking_lot::Mutex;
use sojourn_files::text;
use tokio_util::sync::CancellationToken;

/// Minimum password length in characters. A shorter password would be too easy to guess.
const PASSWORD_CHARACTERS_MIN: usize = 12;

/// The path of a password file, and the configuration setting that specifies it.
#[derive(Clone, Debug)]
pub struct PasswordFile {
    /// The path of the password file.
    pub path: PathBuf,
    /// The name of the configuration setting that specifies the file, such as `redis.password_file`. Error
    /// messages quote it.
    pub setting_name: String,
}

impl PasswordFile {
    /// Reads the password and returns its hash. Also returns a warning if the password has surrounding
    /// whitespace or several lines, which is probably unintended.
    ///
    /// # Errors
    /// Fails if the file is unreadable or the password is too short. The message never contains the password.
    pub fn read_password_hash(&self) -> Result<(blake3::Hash, Option<String>), String> {
        self.read_password_with(|password| blake3::hash(password.as_bytes()))
    }

    pub(crate) fn read_password_with<T>(
        &self,
        convert: impl FnOnce(&str) -> T,
    ) -> Result<(T, Option<String>), String> {
        let file = format!("{} ({})", text::display_path(&self.path), self.setting_name);
        let text = text::read(&self.path).map_err(|error| format!("cannot read {file}: {error}"))?;
        let password = extract_password(&text);
        if password.chars().count() < PASSWORD_CHARACTERS_MIN {
            return Err(format!(
                "the password in {file} must be at least {PASSWORD_CHARACTERS_MIN} characters long"
            ));
        }
        let oddity = match password {
            _ if password.contains(['\r', '\n']) => Some("spans multiple lines"),
            _ if password.trim() != password => Some("starts or ends with a space or tab"),
            _ => None,
        };
        let warning = oddity.map(|oddity| {
            format!("the password in {file} {oddity}; clients must send exactly the same characters")
        });
        Ok((convert(password), warning))
    }
}

/// Extracts the password from a file's text. Removes a leading byte order mark, and the trailing line breaks
/// that editors and `echo` add.
#[must_use]
pub fn extract_password(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n'])
}

/// The passwords that one of the node's ports accepts, by user name. Only their hashes are kept in memory.
pub struct PasswordStore(BTreeMap<String, (PasswordFile, Mutex<PasswordFileState>)>);

#[derive(Default)]
struct PasswordFileState {
    /// The hash of the current password. `None` until the file has been read successfully.
    hash: Option<blake3::Hash>,
    /// A token that is canceled when the password changes, which logs out the clients that used the old
    /// password.
    canceled_on_password_change: CancellationToken,
    /// The error from the most recent attempt to read the password file, or `None` if it succeeded.
    last_read_error: Option<String>,
}

impl PasswordStore {
    /// Reads all password files. Call [`Self::load_error`] afterward to check whether any file was unusable.
    #[must_use]
    pub fn from_files(files: BTreeMap<String, PasswordFile>) -> Self {
        let passwords =
            Self(files.into_iter().map(|(user, file)| (user, (file, Mutex::default()))).collect());
        passwords.reload();
        passwords
    }

    /// Reads all password files again. If a file is unusable, its previous password stays valid.
    pub fn reload(&self) {
        for (file, current) in self.0.values() {
            let result = file.read_password_hash();
            current.lock().update_from_password_file(&file.setting_name, result);
        }
    }

    /// Returns the error for the first password file that has never been read successfully, or `None` if all
    /// have been.
    #[must_use]
    pub fn load_error(&self) -> Option<String> {
        let mut passwords = self.0.values().map(|(_, current)| current.lock());
        passwords.find(|current| current.hash.is_none())?.last_read_error.clone()
    }

    /// Unstable. Returns the setting and the error of each file that has become unusable since it was loaded.
    #[doc(hidden)]
    #[must_use]
    pub fn reload_errors(&self) -> Vec<(String, String)> {
        let errors = self.0.values().filter_map(|(file, current)| {
            let current = current.lock();
            Some((file.setting_name.clone(), current.hash.and(current.last_read_error.clone())?))
        });
        errors.collect()
    }

    /// Unstable. Returns a hash of each user's current password. Testing a guess against it requires `key`.
    #[doc(hidden)]
    #[must_use]
    pub fn keyed_hashes(&self, key: &[u8; 32]) -> BTreeMap<&str, [u8; 32]> {
        let hashes = self.0.iter().filter_map(|(user, (_, current))| {
            Some((user.as_str(), blake3::keyed_hash(key, current.lock().hash?.as_bytes()).into()))
        });
        hashes.collect()
    }

    /// Returns whether no password is configured.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a password is configured for `user`.
    #[must_use]
    pub fn has_user(&self, user: &str) -> bool {
        self.0.contains_key(user)
    }

    /// Verifies a user's password. Returns `None` if it is wrong. Otherwise, returns a cancellation token
    /// that fires when the user's password changes.
    #[must_use]
    pub fn verify(&self, user: &str, password: &[u8]) -> Option<CancellationToken> {
        let presented_hash = blake3::hash(password);
        let current = self.0.get(user)?.1.lock();
        // `blake3::Hash` compares in constant time, which prevents timing attacks.
        (current.hash == Some(presented_hash)).then(|| current.canceled_on_password_change.child_token())
    }
}

impl PasswordFileState {
    fn update_from_password_file(
        &mut self,
        setting: &str,
        result: Result<(blake3::Hash, Option<String>), String>,
    ) {
        let previous_error = std::mem::replace(&mut self.last_read_error, result.as_ref().err().cloned());
        match result {
            Ok((hash, warning)) if self.hash != Some(hash) => {
                if let Some(warning) = warning {
                    crate::warn!("{warning}");
                }
                if self.hash.replace(hash).is_some() {
                    std::mem::take(&mut self.canceled_on_password_change).cancel();
                    crate::info!(
                        setting,
                        "reloaded a password; logins that used the old password have been ended"
                    );
                }
            }
            // Log only a new error, so that repeated reloads of the same broken file do not flood the log.
            Err(error) if self.hash.is_some() && previous_error != self.last_read_error => {
                crate::error!(error, "cannot reload a password; the old one remains valid");
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strips_trailing_newline_and_warns_about_other_whitespace() {
        let dir = tempfile::tempdir().unwrap();
        let file = PasswordFile { path: dir.path().join("password"), setting_name: "a.setting".to_owned() };
        assert!(file.read_password_hash().unwrap_err().contains("a.setting"));
        let read = |saved: &str| {
            std::fs::write(&file.path, saved).unwrap();
            file.read_password_hash()
        };
        for saved in ["correct horse\n", "correct horse\r\n", "\u{feff}correct horse", "correct horse"] {
            assert_eq!(read(saved), Ok((blake3::hash(b"correct horse"), None)));
        }
        for saved in ["correct horse \n", "\tcorrect horse", "correct horse\nuser: ada\n"] {
            let (hash, warning) = read(saved).unwrap();
            assert_eq!(hash, blake3::hash(saved.trim_end_matches('\n').as_bytes()));
            assert!(
                warning.is_some_and(|warning| warning.contains("a.setting") && !warning.contains("horse"))
            );
        }
        assert!(read("short\n").unwrap_err().contains("12 characters"));
    }

    #[test]
    fn reload_ends_logins_only_if_password_changed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("password");
        std::fs::write(&path, "correct horse").unwrap();
        let passwords = PasswordStore::from_files(
            [("ada".into(), PasswordFile { path: path.clone(), setting_name: String::new() })].into(),
        );
        let login = passwords.verify("ada", b"correct horse").unwrap();
        for (saved, is_replaced) in [("correct horse\n", false), ("", false), ("battery staple", true)] {
            std::fs::write(&path, saved).unwrap();
            passwords.reload();
            assert_eq!(login.is_cancelled(), is_replaced);
            assert_eq!(passwords.verify("ada", b"correct horse").is_none(), is_replaced);
        }
        assert!(passwords.verify("ada", b"battery staple").is_some_and(|login| !login.is_cancelled()));
    }
}
