//! Arguments of `sojourn namespace`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use sojourn_files::quantity::parse_duration;

use super::levels::WriteArgs;

/// A namespace, as an argument or by its flag.
#[derive(Args, Debug)]
pub(crate) struct NamespaceArgs {
    /// The namespace [default: default].
    #[arg(value_name = "NAMESPACE", id = NAMESPACE_ARGUMENT)]
    argument: Option<String>,
    /// The namespace.
    #[arg(long = "namespace", value_name = "NAME", id = "namespace", conflicts_with = NAMESPACE_ARGUMENT)]
    flag: Option<String>,
}

/// The name by which clap knows a namespace that is no flag.
pub(super) const NAMESPACE_ARGUMENT: &str = "namespace_argument";

impl NamespaceArgs {
    /// The one that was named, or the default one.
    pub(crate) fn name(&self) -> &str {
        self.argument.as_deref().or(self.flag.as_deref()).unwrap_or("default")
    }
}

/// A namespace that must be named: nobody is to log the default one out by leaving a word out.
#[derive(Args, Debug)]
#[group(required = true, multiple = false)]
pub(crate) struct EndedNamespaceArgs {
    /// The namespace.
    #[arg(value_name = "NAMESPACE", id = NAMESPACE_ARGUMENT)]
    argument: Option<String>,
    /// The namespace.
    #[arg(long = "namespace", value_name = "NAME", id = "namespace")]
    flag: Option<String>,
}

impl EndedNamespaceArgs {
    /// The one that was named.
    pub(crate) fn name(self) -> String {
        self.argument.or(self.flag).unwrap_or_default()
    }
}

/// What to do with a namespace.
#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  sojourn namespace list
  sojourn namespace key -o export.key
  sojourn namespace export shop -o shop.sojourn --key-file export.key
  sojourn namespace export --all --dir /var/backups/sojourn --key-file export.key
  sojourn namespace import shop.sojourn --key-file export.key
  sojourn namespace logout shop                    ends all its sessions, for ever

A file is of use to the cluster it came from, or to one that was founded with the same
cluster key: for disaster recovery, or for a copy to test with. Importing it twice is
importing it once. What was written since stays, and so does what was ended since. Import
into a new cluster before it takes logins: what it has made itself is not overwritten.")]
pub(crate) enum NamespaceCommand {
    /// Every namespace, with the number of its sessions.
    #[command(after_help = "Example:\n  sojourn namespace list --region eu")]
    List(AskedArgs),
    /// Make a key file: 32 random bytes that only its owner may read.
    #[command(after_help = "Example:\n  sojourn namespace key -o export.key")]
    Key {
        /// The key file, which must not be there yet.
        #[arg(short, long = "output-file", value_name = "KEY")]
        out: PathBuf,
    },
    /// Write the sessions, tombstones, policy and principals of a namespace into an encrypted file.
    Export(ExportArgs),
    /// Merge the sessions of such a file into the cluster.
    Import(ImportArgs),
    /// Log everybody out: end every session of a namespace, in every region, for ever.
    #[command(after_help = "\
Examples:
  sojourn namespace logout shop
  sojourn namespace logout shop --wait all         applied in eu, us; pending ap")]
    Logout {
        /// The namespace.
        #[command(flatten)]
        namespace: EndedNamespaceArgs,
        /// How the write is kept.
        #[command(flatten)]
        write: WriteArgs,
        /// Regions to wait for until they have applied it, or all.
        #[arg(long, value_delimiter = ',', value_name = "all|REGION,...")]
        wait: Vec<String>,
        /// Whom to ask.
        #[command(flatten)]
        asked: AskedArgs,
    },
}

/// Arguments of `export`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn namespace export shop -o shop.sojourn --key-file export.key
  sojourn namespace export shop -o shop.sojourn --key-file export.key --region us
  sojourn namespace export --all --dir /var/backups/sojourn --key-file export.key

With --dir each file is named after its namespace and the time (UTC), for example
shop-20261121T210305Z.sojourn: for a timer. Old files are left alone. A namespace of which
the cluster holds nothing is an error, and no file is written.")]
pub(crate) struct ExportArgs {
    /// The namespace.
    #[command(flatten)]
    pub(crate) namespace: NamespaceArgs,
    /// Every namespace of the cluster, a file each.
    #[arg(long, requires = "dir", conflicts_with_all = [NAMESPACE_ARGUMENT, "namespace"])]
    pub(crate) all: bool,
    /// The file to write, which must not be there yet.
    #[arg(short, long = "output-file", value_name = "FILE", required_unless_present = "dir")]
    pub(crate) out: Option<PathBuf>,
    /// The folder to write into; it is made if it is not there.
    #[arg(long, value_name = "DIR", conflicts_with = "out")]
    pub(crate) dir: Option<PathBuf>,
    /// The key, and whom to ask.
    #[command(flatten)]
    pub(crate) copy: CopyArgs,
}

/// Arguments of `import`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn namespace import shop.sojourn --key-file export.key
  sojourn --data ./other-cluster namespace import shop.sojourn --key-file export.key")]
pub(crate) struct ImportArgs {
    /// The file.
    #[arg(value_name = "FILE")]
    pub(crate) file: PathBuf,
    /// The key, and whom to ask.
    #[command(flatten)]
    pub(crate) copy: CopyArgs,
}

/// What an export and an import need alike.
#[derive(Args, Debug)]
pub(crate) struct CopyArgs {
    /// The key file.
    #[arg(long, value_name = "KEY")]
    pub(crate) key_file: PathBuf,
    /// Whom to ask.
    #[command(flatten)]
    pub(crate) asked: AskedArgs,
}

/// Whom to ask, and for how long.
#[derive(Args, Debug)]
pub(crate) struct AskedArgs {
    /// The region to ask [default: the first that answers].
    #[arg(long, value_name = "NAME")]
    pub(crate) region: Option<String>,
    /// How long to wait for each answer.
    #[arg(long, value_parser = parse_duration, default_value = "30s", value_name = "DURATION")]
    pub(crate) timeout: Duration,
}
