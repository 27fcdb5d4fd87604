//! The command-line arguments of every `sojourn` command.

mod access_request;
mod api_key;
mod audit;
mod backup;
mod certificate;
mod check;
mod cluster;
mod confirm;
mod directory;
mod feed;
mod forward;
mod grants;
mod help;
mod import;
mod keys;
mod kubernetes;
mod namespace;
mod node_change;
mod prepare;
mod redis_rule;
mod session;
mod size;
mod upgrade;

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use clap_complete::Shell;
use sojourn_bench::args::{BenchArgs, EchoArgs};
use sojourn_bench::soak::args::SoakArgs;
use sojourn_toolkit::args::access::{ClusterSelectionArgs, ContextCommand};
use sojourn_toolkit::output::Format;

pub(crate) use self::access_request::{AccessChangeArgs, AccessRequestArgs};
pub(crate) use self::api_key::{ApiKeyArgs, ApiKeyCommand};
pub(crate) use self::audit::AuditCommand;
pub(crate) use self::backup::{BackupArgs, RestoreArgs};
pub(crate) use self::certificate::{CertificateCommand, RevokeCertificateArgs};
pub(crate) use self::check::{CheckCommand, CheckRedisUsageArgs, SAMPLE_KEYS_DEFAULT};
pub(crate) use self::cluster::{DemoArgs, LinkCommand, NodeCommand, NodeSelectionArgs, StatusArgs, UpArgs};
pub(crate) use self::confirm::ConfirmArgs;
pub(crate) use self::directory::{
    AwaitedStage, ErasureWaitArgs, PolicyArgs, PolicyCommand, PolicySetArgs, PolicySetting, PrincipalArgs,
    PrincipalCommand,
};
pub(crate) use self::feed::{ArchiveArgs, ExplainArgs, FeedConnectionArgs, WatchArgs};
pub(crate) use self::forward::ForwardArgs;
pub(crate) use self::grants::{AccessCommand, AccessTestArgs};
pub(crate) use self::help::build_cli_parser;
pub(crate) use self::import::{
    ExportCommand, ExportRedisArgs, ImportCommand, ImportRedisArgs, MassDeletion, MigrationArgs,
    RedisConnectionArgs,
};
pub(crate) use self::keys::{KeysCommand, RotateKeyArgs, RotatedKey};
pub(crate) use self::kubernetes::{
    CONTROLLER_VARIABLE, CheckHttpArgs, CheckRedisArgs, ClientSecret, ConfigurePodArgs, ControllerArgs,
    ControllerConnectionArgs, FetchCertificateArgs, ForwarderPod, HookArgs, KubernetesCommand, PodArgs,
    PreStopArgs, RequestGrantArgs, SecretsArgs, WaitForRegionArgs,
};
pub(crate) use self::namespace::{ExportArgs, ImportArgs, NamespaceCommand, RequestRegionAndTimeoutArgs};
pub(crate) use self::node_change::{
    DrainNodeArgs, MembershipChangeFlags, RegionCommand, RemoveNodeArgs, ReplaceNodeArgs, ReweightNodeArgs,
};
pub(crate) use self::prepare::PrepareClusterFilesArgs;
pub(crate) use self::redis_rule::RedisRuleCommand;
pub(crate) use self::session::{
    AuthArgs, CounterAndSetChangeArgs, CreateArgs, GetArgs, RevocationReceiptArgs, RevokeArgs, RotateArgs,
    SessionArgs, SessionCommand, SessionIdArg, SetAttributesArgs, TouchArgs, UnsetAttributesArgs,
};
pub(crate) use self::size::{ClientProtocol, SizeArgs};
pub(crate) use self::upgrade::UpgradeCommand;

/// The CLI of Sojourn, an active-active, multi-region session store.
#[derive(Debug, Parser)]
#[command(name = "sojourn", version = sojourn_node::internal::version_and_commit(), after_help = help::TOP_LEVEL_HELP_FOOTER, propagate_version = true)]
pub(crate) struct Cli {
    /// Output format.
    #[arg(long, global = true, value_enum, default_value_t = Format::Human)]
    pub(crate) output: Format,
    /// Shorthand for --output json.
    #[arg(long = "json", id = JSON_OUTPUT_ARG_ID, global = true)]
    pub(crate) json: bool,
    /// The options that select the cluster that the command runs against.
    #[command(flatten)]
    pub(crate) cluster_selection: ClusterSelectionArgs,
    /// The subcommand to run.
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The clap argument ID of the global `--json` flag. If a subcommand defines its own argument with this ID,
/// that argument replaces the global flag.
const JSON_OUTPUT_ARG_ID: &str = "json_output";

impl Cli {
    /// Returns the output format that `--json` or `--output` selects.
    pub(crate) fn output_format(&self) -> Format {
        if self.json { Format::Json } else { self.output }
    }
}

/// The top-level subcommands of `sojourn`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a multi-region cluster on this machine until Ctrl-C.
    Up(UpArgs),
    /// Generate the configuration, keys and certificates for a cluster.
    Prepare(PrepareClusterFilesArgs),
    /// Simulate network partitions in a local cluster.
    #[command(subcommand)]
    Link(LinkCommand),
    /// Drain, remove or replace nodes; stop or restart local nodes.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Permanently remove a region.
    #[command(subcommand)]
    Region(RegionCommand),
    /// Show the progress of an upgrade, or make it permanent.
    #[command(subcommand)]
    Upgrade(UpgradeCommand),
    /// Run the Helm chart's jobs and hooks inside a pod.
    #[command(subcommand)]
    Kubernetes(KubernetesCommand),
    /// Save cluster addresses and credentials under a name.
    #[command(subcommand)]
    Context(ContextCommand),
    /// Create, read, update and revoke sessions.
    Session(SessionArgs),
    /// List a user's sessions, or log the user out everywhere.
    Principal(PrincipalArgs),
    /// Show or set a namespace's timeouts, limits and defaults.
    Policy(PolicyArgs),
    /// List, export, import or log out whole namespaces.
    #[command(subcommand)]
    Namespace(NamespaceCommand),
    /// Write an encrypted backup of all namespaces.
    Backup(BackupArgs),
    /// Restore backups into a cluster, or verify them.
    Restore(RestoreArgs),
    /// Set, revoke, list and test the grants of clients.
    #[command(subcommand)]
    Access(AccessCommand),
    /// Create, list and revoke API keys for the HTTP port.
    ApiKey(ApiKeyArgs),
    /// Revoke and list the certificates of nodes and clients.
    #[command(subcommand)]
    Certificate(CertificateCommand),
    /// Set and list the logout rules for Redis key prefixes.
    #[command(subcommand)]
    RedisRule(RedisRuleCommand),
    /// Verify that an audit log has not been tampered with.
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Show and rotate the keys of the nodes.
    #[command(subcommand)]
    Keys(KeysCommand),
    /// Find out whether a site's use of Redis works on Sojourn.
    #[command(subcommand)]
    Check(CheckCommand),
    /// Migrate sessions from Redis.
    #[command(subcommand)]
    Import(ImportCommand),
    /// Migrate sessions back to Redis.
    #[command(subcommand)]
    Export(ExportCommand),
    /// Stream a namespace's session events.
    Watch(WatchArgs),
    /// Send session events to Kafka, PostgreSQL or a webhook.
    Forward(ForwardArgs),
    /// Write the final contents of ended sessions to files.
    Archive(ArchiveArgs),
    /// Show a session's writes and the state of each replica.
    Explain(ExplainArgs),
    /// Show the state of each node, and any problems.
    Status(StatusArgs),
    /// Show live throughput, latency and resource usage per node.
    #[command(after_help = "Example:\n  sojourn top     # press q to quit")]
    Top,
    /// Estimate the nodes, memory, disk and bandwidth for a workload.
    Size(SizeArgs),
    /// Diagnose problems: their cause, effect on users and remedy.
    #[command(after_help = "Example:\n  sojourn doctor     # exits with 1 if it finds a problem")]
    Doctor,
    /// List the cluster's members and Raft voters.
    #[command(after_help = "Examples:\n  sojourn members\n  sojourn members --node eu-1")]
    Members(NodeSelectionArgs),
    /// Show which nodes store which partitions.
    #[command(after_help = "Examples:\n  sojourn layout\n  sojourn layout --node eu-1 --output json")]
    Layout(NodeSelectionArgs),
    /// Demonstrate a login, a network partition and a logout.
    Demo(DemoArgs),
    /// Run a test load, then verify that no acknowledged write was lost.
    Soak(SoakArgs),
    /// Benchmark throughput, latency, CPU, bandwidth and memory.
    Bench(BenchArgs),
    /// Run the gRPC echo server that `sojourn bench` starts as a performance baseline.
    #[command(hide = true)]
    BenchEcho(EchoArgs),
    /// Print a shell completion script.
    Completions(CompletionsArgs),
    /// Write the man pages to a directory.
    Manual(ManPagesArgs),
}

/// The arguments of `sojourn manual`, which writes the man pages.
#[derive(Args, Debug)]
#[command(after_help = "Example:\n  sojourn manual ~/.local/share/man/man1")]
pub(crate) struct ManPagesArgs {
    /// Directory to write the man pages to; it must already exist.
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
}

/// The arguments of `sojourn completions`, which prints a shell completion script.
#[derive(Args, Debug)]
#[command(
    after_help = "Example:\n  sojourn completions bash > ~/.local/share/bash-completion/completions/sojourn"
)]
pub(crate) struct CompletionsArgs {
    /// The shell to generate completions for.
    #[arg(value_enum)]
    pub(crate) shell: Shell,
}

#[cfg(test)]
mod tests;
