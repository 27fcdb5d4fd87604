//! The error type for configuration files.

/// An error in reading, parsing or validating a configuration file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration file {path}: {detail}")]
    Unreadable {
        /// The path of the configuration file.
        path: String,
        /// The operating system's error message.
        detail: String,
    },
    /// The file is not valid TOML, or has a field that is unknown, missing or of the wrong type.
    #[error("line {line}: {detail}")]
    Malformed {
        /// The line number of the error, starting at 1.
        line: usize,
        /// A description of the error.
        detail: String,
    },
    /// A setting has a value that is not allowed.
    #[error("{field} is {actual}; allowed: {allowed}")]
    OutOfRange {
        /// The name of the setting, such as `transport.connections_max`.
        field: String,
        /// The value that was configured.
        actual: String,
        /// A description of the allowed values.
        allowed: String,
    },
    /// A section of the configuration file, such as `[engine]`, has invalid settings.
    #[error("{section}: {detail}")]
    Section {
        /// The name of the section, such as `engine`.
        section: &'static str,
        /// A description of what is invalid in the section.
        detail: String,
    },
    /// Another `ConfigError`, together with the path of the file in which it occurred.
    #[error("{path}: {detail}")]
    InFile {
        /// The path of the configuration file.
        path: String,
        /// The message of the underlying error.
        detail: String,
    },
}

impl ConfigError {
    /// Adds the path of the configuration file to the error.
    pub fn in_file(self, path: &str) -> Self {
        Self::InFile { path: path.to_owned(), detail: self.to_string() }
    }

    /// Checks that `actual` is in the range `min..=max`.
    pub fn check_range<T: PartialOrd + std::fmt::Display>(
        field: &str,
        actual: T,
        min: T,
        max: T,
    ) -> Result<(), Self> {
        if actual >= min && actual <= max {
            return Ok(());
        }
        let allowed = format!("{min} to {max}");
        Err(Self::OutOfRange { field: field.to_owned(), actual: actual.to_string(), allowed })
    }
}
