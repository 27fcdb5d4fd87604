//! The arguments of every command.

mod access;
mod audit;
mod backup;
mod bench;
mod cluster;
mod directory;
mod feed;
mod grants;
mod import;
mod keys;
mod levels;
mod namespace;
mod node_change;
mod prepare;
mod session;
mod size;
mod soak;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;

pub(crate) use self::access::{AccessArgs, ContextCommand, Named};
pub(crate) use self::audit::AuditCommand;
pub(crate) use self::backup::{BackupArgs, RestoreArgs};
pub(crate) use self::bench::{BenchArgs, EchoArgs, Mix, Part};
pub(crate) use self::cluster::{
    ClusterShape, DemoArgs, LinkCommand, NodeCommand, NodeName, StatusArgs, UpArgs,
};
pub(crate) use self::directory::{PolicyArgs, PolicyCommand, PolicySetArgs, PrincipalArgs, PrincipalCommand};
pub(crate) use self::feed::{ArchiveArgs, ExplainArgs, FeedTeller, WatchArgs};
pub(crate) use self::grants::AccessCommand;
pub(crate) use self::import::{ImportCommand, ImportRedisArgs};
pub(crate) use self::keys::KeysCommand;
pub(crate) use self::levels::{DurabilityLevel, Level, ReadLevel, WriteArgs};
pub(crate) use self::namespace::{AskedArgs, ExportArgs, ImportArgs, NamespaceCommand};
pub(crate) use self::node_change::{
    ChangeFlags, DrainArgs, RegionCommand, RemoveArgs, ReplaceArgs, ReweightArgs,
};
pub(crate) use self::prepare::PrepareArgs;
pub(crate) use self::session::{
    AddArgs, AuthArgs, CreateArgs, GetArgs, Reach, ReceiptArgs, RevokeArgs, RotateArgs, SessionArgs,
    SessionCommand, SetArgs, Target, TouchArgs, UnsetArgs,
};
pub(crate) use self::size::SizeArgs;
pub(crate) use self::soak::SoakArgs;
use crate::cli::output::Format;

/// Sessions that every region reads and writes locally.
#[derive(Debug, Parser)]
#[command(name = "sojourn", version, about, after_help = EXAMPLES, propagate_version = true)]
pub(crate) struct Cli {
    /// How results are printed.
    #[arg(long, global = true, value_enum, default_value_t = Format::Human)]
    pub(crate) output: Format,
    /// The same as --output json.
    #[arg(long = "json", id = JSON_OUTPUT, global = true)]
    pub(crate) json: bool,
    /// Which cluster it is about.
    #[command(flatten)]
    pub(crate) access: AccessArgs,
    /// What to do.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The name by which clap knows the general --json. A command that has an argument of this name
/// does not get the general one as well.
const JSON_OUTPUT: &str = "json_output";

impl Cli {
    /// How results are printed.
    pub(crate) fn format(&self) -> Format {
        if self.json { Format::Json } else { self.output }
    }
}

const EXAMPLES: &str = "\
Examples:
  sojourn demo                                    play the whole story, with checks
  sojourn up --regions eu,us,ap --nodes 3         a cluster of nine nodes, until Ctrl-C
  sojourn up --wan 40ms --wan-jitter 5ms          the same with slow links between regions
  sojourn session create --region eu --attr user=alice
  sojourn session get ID --region us
  sojourn principal logout alice                  log out everywhere, with one write
  sojourn link cut eu us                          in another terminal, while `up` runs
  sojourn watch default                           what happens to sessions, as it happens
  sojourn explain default ID                      why a session is as it is
  sojourn status --digests --json
  sojourn bench                                   how fast, beside a bare tonic server

Exit codes: 0 done, 1 failed or a check failed, 2 wrong use, 3 no cluster
reachable, or no answer in time, 4 refused by the cluster, 5 made, but not yet as
widely as asked for.

--namespace goes with every command that is about one. Those that are about nothing
else take it as an argument, too: `sojourn watch shop` is `sojourn watch --namespace shop`.";

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a local cluster of real nodes until Ctrl-C; its data stays.
    Up(UpArgs),
    /// Make the configuration, keys and certificates of a cluster on machines of your own.
    Prepare(PrepareArgs),
    /// Cut and heal the links between regions of a running cluster.
    #[command(subcommand)]
    Link(LinkCommand),
    /// Drain, remove, replace and reweight nodes; kill, stop and restart those of a local cluster.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Give up a region.
    #[command(subcommand)]
    Region(RegionCommand),
    /// Name clusters, and say which one commands are about.
    #[command(subcommand)]
    Context(ContextCommand),
    /// Create, read, change and end sessions.
    Session(SessionArgs),
    /// List and end the sessions of a principal.
    Principal(PrincipalArgs),
    /// What a namespace demands of its sessions.
    Policy(PolicyArgs),
    /// Export and import the sessions of a namespace, encrypted.
    #[command(subcommand)]
    Namespace(NamespaceCommand),
    /// Back up all namespaces of a cluster, encrypted.
    Backup(BackupArgs),
    /// Verify backups, or merge them into a cluster.
    Restore(RestoreArgs),
    /// What a file of grants lets clients do.
    #[command(subcommand)]
    Access(AccessCommand),
    /// Whether an audit log is as it was written.
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Which keys the nodes have.
    #[command(subcommand)]
    Keys(KeysCommand),
    /// Take sessions over from another store.
    #[command(subcommand)]
    Import(ImportCommand),
    /// Follow what happens to sessions, as it happens.
    Watch(WatchArgs),
    /// Keep ended sessions in files, as they were before they ended.
    Archive(ArchiveArgs),
    /// How a session came to be as it is, and which replica has what.
    Explain(ExplainArgs),
    /// How every node is doing; with --digests whether all replicas agree.
    Status(StatusArgs),
    /// The load of every node as it is now, in a terminal.
    #[command(after_help = "Example:\n  sojourn top     q quits")]
    Top,
    /// How many nodes a load needs, and what memory, disk and traffic.
    Size(SizeArgs),
    /// What is wrong with the cluster, and what to do about it.
    #[command(after_help = "Example:\n  sojourn doctor     exit code 1 if anything needs attention")]
    Doctor,
    /// The nodes of the cluster, as committed by Raft.
    #[command(after_help = "Examples:\n  sojourn members\n  sojourn members --node eu-1")]
    Members(NodeName),
    /// Which nodes hold which partitions.
    #[command(after_help = "Examples:\n  sojourn layout\n  sojourn layout --node eu-1 --output json")]
    Layout(NodeName),
    /// Play the story of a login, a cut link, a logout and a heal, with checks.
    Demo(DemoArgs),
    /// Put users to work while something is done to the cluster, and check that nothing is lost.
    Soak(SoakArgs),
    /// Measure rates, latencies, CPU time, bytes and memory beside a bare tonic server.
    Bench(BenchArgs),
    /// The bare tonic server that `bench` starts.
    #[command(hide = true)]
    BenchEcho(EchoArgs),
    /// Print the completions for a shell.
    Completions(CompletionsArgs),
    /// Write the manual pages.
    Manual(ManualArgs),
}

/// Where to.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  sojourn manual ~/.local/share/man/man1")]
pub(crate) struct ManualArgs {
    /// A folder that is there.
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
}

/// For which shell.
#[derive(Args, Debug)]
#[command(
    after_help = "Example:\n  sojourn completions bash > ~/.local/share/bash-completion/completions/sojourn"
)]
pub(crate) struct CompletionsArgs {
    /// The shell.
    #[arg(value_enum)]
    pub(crate) shell: Shell,
}

#[cfg(test)]
mod tests;
