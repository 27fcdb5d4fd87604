//! The arguments that select the cluster that a command runs against.

use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Subcommand};

/// The `--help` heading under which the cluster selection flags are listed.
pub const CLUSTER_SELECTION_HEADING: &str = "Cluster selection";

/// The data directory of the local cluster if `--data` is not given.
const DATA_DIR_DEFAULT: &str = "./sojourn-data";

/// The options that select the cluster that a command runs against. If none is given, the command uses the
/// default saved connection (context), or else the local cluster in `./sojourn-data`.
#[derive(Args, Clone, Debug, Default)]
pub struct ClusterSelectionArgs {
    /// Data directory of a local cluster started with `sojourn up` [default: ./sojourn-data].
    #[arg(long, global = true, env = "SOJOURN_DATA", value_name = "DIR", help_heading = CLUSTER_SELECTION_HEADING)]
    pub data: Option<PathBuf>,
    /// Saved context to use; see `sojourn context`.
    #[arg(long, global = true, env = "SOJOURN_CONTEXT", value_name = "NAME", help_heading = CLUSTER_SELECTION_HEADING)]
    pub(crate) context: Option<String>,
    /// Addresses of one or more nodes; requires --ca, --cert and --key.
    #[arg(
        long,
        global = true,
        env = "SOJOURN_ENDPOINTS",
        value_name = "HOST:PORT,..",
        value_delimiter = ',',
        help_heading = CLUSTER_SELECTION_HEADING
    )]
    pub(crate) endpoints: Vec<String>,
    /// CA certificate of the cluster (PEM).
    #[arg(long, global = true, env = "SOJOURN_CA", value_name = "FILE", help_heading = CLUSTER_SELECTION_HEADING)]
    pub(crate) ca: Option<PathBuf>,
    /// Client certificate for mutual TLS (PEM).
    #[arg(long, global = true, env = "SOJOURN_CERT", value_name = "FILE", help_heading = CLUSTER_SELECTION_HEADING)]
    pub(crate) cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM).
    #[arg(long, global = true, env = "SOJOURN_KEY", value_name = "FILE", help_heading = CLUSTER_SELECTION_HEADING)]
    pub(crate) key: Option<PathBuf>,
    /// Reject nodes whose certificates are in this revocation list (PEM).
    #[arg(long, global = true, env = "SOJOURN_CRL", value_name = "FILE", help_heading = CLUSTER_SELECTION_HEADING)]
    pub(crate) crl: Option<PathBuf>,
    /// Reach every node through --endpoints instead of at its advertised address, as with a published Docker
    /// port; with several nodes, the proxy must route by TLS server name (SNI).
    #[arg(
        long,
        global = true,
        env = "SOJOURN_PROXIED",
        value_parser = BoolishValueParser::new(),
        help_heading = CLUSTER_SELECTION_HEADING
    )]
    pub(crate) proxied: bool,
}

/// The command-line option, or its environment variable, with which the user selected a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterSelector {
    /// The cluster is selected by node addresses, with `--endpoints`.
    Endpoints,
    /// The cluster is selected by the name of a saved connection, with `--context`.
    SavedConnection,
    /// A local cluster is selected by its data directory, with `--data`.
    DataDir,
}

impl ClusterSelectionArgs {
    /// Returns the local cluster's data directory: the value of `--data`, or `./sojourn-data` by default.
    pub fn data_dir(&self) -> PathBuf {
        self.data.clone().unwrap_or_else(|| PathBuf::from(DATA_DIR_DEFAULT))
    }

    /// Returns which of `--endpoints`, `--context` and `--data` selects the cluster, or `None` if none of
    /// them does. A command-line flag takes precedence over the environment variables.
    ///
    /// # Errors
    /// Fails if more than one of the three flags is on the command line.
    pub fn find_cluster_selector(&self, matches: &ArgMatches) -> Result<Option<ClusterSelector>, String> {
        let selectors = [
            (ClusterSelector::Endpoints, "endpoints"),
            (ClusterSelector::SavedConnection, "context"),
            (ClusterSelector::DataDir, "data"),
        ];
        let selectors_set_by = |source: ValueSource| {
            selectors
                .into_iter()
                .filter(move |(_, id)| matches.value_source(id) == Some(source))
                .map(|(selector, _)| selector)
        };
        let mut on_command_line = selectors_set_by(ValueSource::CommandLine);
        match (on_command_line.next(), on_command_line.next()) {
            (Some(_), Some(_)) => Err("use only one of --endpoints, --context and --data".to_owned()),
            (Some(selector), None) => Ok(Some(selector)),
            // Applications also use `SOJOURN_ENDPOINTS`, so the variable selects the cluster only if the CA,
            // certificate and key are set too.
            (None, _) => Ok(selectors_set_by(ValueSource::EnvVariable).find(|selector| {
                *selector != ClusterSelector::Endpoints
                    || (self.ca.is_some() && self.cert.is_some() && self.key.is_some())
            })),
        }
    }
}

/// The subcommands of `sojourn context`, which manage saved cluster connections.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  sojourn context list
  sojourn context use local

A context is a saved name for a cluster's endpoints and TLS files. A command selects its cluster
from the first of these that is set: command-line flags, environment variables, the current
context, and finally the local cluster in ./sojourn-data.")]
pub enum ContextCommand {
    /// Save --endpoints, --ca, --cert, --key, --crl and --proxied as a named context.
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
