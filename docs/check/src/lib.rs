//! Parses the documentation, so that tests can check it against the code.
//!
//! Each binary checks the documented commands with its own argument parser: see [`check_commands`]. This
//! crate's tests verify that every code block is covered by some check, and that every link resolves.

mod command;
mod page;
mod shell;

use std::io;

pub use command::{Command, PROGRAMS, check_commands, documented_commands};
pub use page::{CodeBlock, Link, Page, read_all_pages};

/// An error from reading or checking the documentation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file or directory cannot be read.
    #[error("{path}: {source}")]
    File {
        /// The path, relative to the repository root.
        path: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// A code block uses shell syntax that the checker does not support.
    #[error("{location}: {problem}")]
    Block {
        /// The location of the code block, as `path:line`.
        location: String,
        /// A description of the unsupported syntax, and what to write instead.
        problem: &'static str,
    },
    /// Some documented commands do not parse. The message has one paragraph per command.
    #[error("{0}")]
    InvalidCommands(String),
}
