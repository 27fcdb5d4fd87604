//! Which cluster a command is about.

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Subcommand};

/// The heading of these arguments in every help.
pub const HEADING: &str = "Cluster selection";

/// The folder used when none is named.
const DATA_DEFAULT: &str = "./sojourn-data";

/// Names a cluster. Without any of it: the context in use, else the folder `./sojourn-data`.
#[derive(Args, Clone, Debug, Default)]
pub struct AccessArgs {
    /// Data directory of a local cluster started with `sojourn up` [default: ./sojourn-data].
    #[arg(long, global = true, env = "SOJOURN_DATA", value_name = "DIR", help_heading = HEADING)]
    pub data: Option<PathBuf>,
    /// Saved context to use; see `sojourn context`.
    #[arg(long, global = true, env = "SOJOURN_CONTEXT", value_name = "NAME", help_heading = HEADING)]
    pub(crate) context: Option<String>,
    /// Addresses of one or more nodes; requires --ca, --cert and --key.
    #[arg(
        long,
        global = true,
        env = "SOJOURN_ENDPOINTS",
        value_name = "HOST:PORT,..",
        value_delimiter = ',',
        help_heading = HEADING
    )]
    pub(crate) endpoints: Vec<String>,
    /// CA certificate of the cluster (PEM).
    #[arg(long, global = true, env = "SOJOURN_CA", value_name = "FILE", help_heading = HEADING)]
    pub(crate) ca: Option<PathBuf>,
    /// Client certificate for mutual TLS (PEM).
    #[arg(long, global = true, env = "SOJOURN_CERT", value_name = "FILE", help_heading = HEADING)]
    pub(crate) cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM).
    #[arg(long, global = true, env = "SOJOURN_KEY", value_name = "FILE", help_heading = HEADING)]
    pub(crate) key: Option<PathBuf>,
}

/// One way to name a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Named {
    /// `--endpoints`.
    Endpoints,
    /// `--context`.
    Context,
    /// `--data`.
    Data,
}

impl AccessArgs {
    /// The folder of the local cluster.
    pub fn data_dir(&self) -> PathBuf {
        self.data.clone().unwrap_or_else(|| PathBuf::from(DATA_DEFAULT))
    }

    /// How the cluster is named: by what was typed, else by the environment; none: not at all.
    ///
    /// # Errors
    /// Two ways were typed.
    pub fn named(&self, matches: &ArgMatches) -> Result<Option<Named>, String> {
        let ways = [(Named::Endpoints, "endpoints"), (Named::Context, "context"), (Named::Data, "data")];
        let from = |source: ValueSource| {
            ways.into_iter()
                .filter(move |(_, id)| matches.value_source(id) == Some(source))
                .map(|(way, _)| way)
        };
        let mut typed = from(ValueSource::CommandLine);
        match (typed.next(), typed.next()) {
            (Some(_), Some(_)) => Err("use only one of --endpoints, --context and --data".to_owned()),
            (Some(way), None) => Ok(Some(way)),
            // Applications have a variable of this name, too, and no certificates beside it.
            (None, _) => Ok(from(ValueSource::EnvVariable).find(|way| {
                *way != Named::Endpoints || (self.ca.is_some() && self.cert.is_some() && self.key.is_some())
            })),
        }
    }
}

/// What to do with the names of clusters.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  sojourn context list
  sojourn context use local

A context is a saved name for a cluster's endpoints and TLS files. A command selects its cluster
from the first of these that is set: command-line flags, environment variables, the current
context, and finally the local cluster in ./sojourn-data.")]
pub enum ContextCommand {
    /// Save --endpoints, --ca, --cert and --key as a named context.
    #[command(after_help = "\
Example:
  sojourn context add prod --endpoints eu-1.example:7001 --ca ca.pem --cert me.pem --key me.key

The first context that you add becomes the current context. A context stores the paths of the
TLS files, not their contents.")]
    Add {
        /// Context name, for example prod: 1 to 64 characters from `[a-z0-9_.-]`.
        name: String,
    },
    /// Set the current context, which later commands use by default.
    #[command(after_help = "\
Examples:
  sojourn context use prod
  sojourn context use local   # switch back to the local cluster in ./sojourn-data")]
    Use {
        /// Context name, or `local` for the local cluster.
        name: String,
    },
    /// List all contexts and mark the current one.
    #[command(after_help = "Example:\n  sojourn context list")]
    List,
    /// Delete a saved context; the cluster and the TLS files are not affected.
    #[command(after_help = "Example:\n  sojourn context remove prod")]
    Remove {
        /// Context to delete.
        name: String,
    },
}
