//! Passwords in files, which may change while the node runs.

use std::collections::BTreeMap;
use std::path::PathBuf;

use parking_lot::Mutex;
use sojourn_files::text;
use tokio_util::sync::CancellationToken;

/// A shorter one could be guessed.
const PASSWORD_CHARACTERS_MIN: usize = 12;

/// A password file, and the setting that names it.
#[derive(Clone, Debug)]
pub struct PasswordFile {
    /// The file.
    pub path: PathBuf,
    /// For example `redis.password_file`.
    pub setting: String,
}

impl PasswordFile {
    /// Returns the password's hash, and a warning if the password probably contains more than was intended.
    ///
    /// # Errors
    /// The file is unreadable, or the password is too short. The message never contains it.
    pub fn read(&self) -> Result<(blake3::Hash, Option<String>), String> {
        let file = format!("{} ({})", text::display_path(&self.path), self.setting);
        let text = text::read(&self.path).map_err(|error| format!("cannot read {file}: {error}"))?;
        let password = password_in(&text);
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
        Ok((blake3::hash(password.as_bytes()), warning))
    }
}

/// The password in the text of a file, without the final line break that editors and `echo` add.
#[must_use]
pub fn password_in(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n'])
}

/// The passwords of one port, by user. Only their hashes are kept.
pub struct Passwords(BTreeMap<String, (PasswordFile, Mutex<Current>)>);

#[derive(Default)]
struct Current {
    /// `None` until the file has been usable once.
    hash: Option<blake3::Hash>,
    /// Cancelled when another password replaces this one.
    replaced: CancellationToken,
    /// Why the last read failed.
    problem: Option<String>,
}

impl Passwords {
    /// Reads the files. [`Self::problem`] reports one that is unusable.
    #[must_use]
    pub fn read(files: BTreeMap<String, PasswordFile>) -> Self {
        let passwords =
            Self(files.into_iter().map(|(user, file)| (user, (file, Mutex::default()))).collect());
        passwords.reload();
        passwords
    }

    /// Reads the files again. A password stays valid while its file is unusable.
    pub fn reload(&self) {
        for (file, current) in self.0.values() {
            let read = file.read();
            current.lock().update(&file.setting, read);
        }
    }

    /// Why a user has no password.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let mut passwords = self.0.values().map(|(_, current)| current.lock());
        passwords.find(|current| current.hash.is_none())?.problem.clone()
    }

    /// Whether no password is configured.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a password is configured for a user.
    #[must_use]
    pub fn has(&self, user: &str) -> bool {
        self.0.contains_key(user)
    }

    /// If the password is correct, returns a token that is cancelled when it changes.
    #[must_use]
    pub fn check(&self, user: &str, password: &[u8]) -> Option<CancellationToken> {
        let given = blake3::hash(password);
        let current = self.0.get(user)?.1.lock();
        // Hashes are compared in constant time.
        (current.hash == Some(given)).then(|| current.replaced.child_token())
    }
}

impl Current {
    fn update(&mut self, setting: &str, read: Result<(blake3::Hash, Option<String>), String>) {
        let earlier_problem = std::mem::replace(&mut self.problem, read.as_ref().err().cloned());
        match read {
            Ok((hash, warning)) if self.hash != Some(hash) => {
                if let Some(warning) = warning {
                    crate::warn!("{warning}");
                }
                if self.hash.replace(hash).is_some() {
                    std::mem::take(&mut self.replaced).cancel();
                    crate::info!(
                        setting,
                        "reloaded a password; logins that used the old password have been ended"
                    );
                }
            }
            Err(error) if self.hash.is_some() && earlier_problem != self.problem => {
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
    fn a_password_is_read_as_people_save_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = PasswordFile { path: dir.path().join("password"), setting: "a.setting".to_owned() };
        assert!(file.read().unwrap_err().contains("a.setting"));
        let read = |saved: &str| {
            std::fs::write(&file.path, saved).unwrap();
            file.read()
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
    fn only_a_new_password_ends_logins() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("password");
        std::fs::write(&path, "correct horse").unwrap();
        let passwords = Passwords::read(
            [("ada".into(), PasswordFile { path: path.clone(), setting: String::new() })].into(),
        );
        let login = passwords.check("ada", b"correct horse").unwrap();
        for (saved, is_replaced) in [("correct horse\n", false), ("", false), ("battery staple", true)] {
            std::fs::write(&path, saved).unwrap();
            passwords.reload();
            assert_eq!(login.is_cancelled(), is_replaced);
            assert_eq!(passwords.check("ada", b"correct horse").is_none(), is_replaced);
        }
        assert!(passwords.check("ada", b"battery staple").is_some_and(|login| !login.is_cancelled()));
    }
}
