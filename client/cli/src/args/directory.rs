//! Arguments of `sojourn principal` and `sojourn policy`.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use sojourn_files::quantity::parse_duration;
use sojourn_toolkit::args::levels::{
    DurabilityLevel, ReadConsistencyLevel, WriteArgs, WriteConsistencyLevel,
};
use sojourn_toolkit::args::shared::CommonRequestArgs;

use super::ConfirmArgs;
use super::namespace::POSITIONAL_NAMESPACE_ARG_ID;

/// The arguments of `sojourn principal`, which lists or revokes the sessions of a user or machine.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn principal sessions alice
  sojourn principal end alice REFERENCE       # revoke one session from that list
  sojourn principal logout alice              # revoke all sessions, in all regions
  sojourn principal logout alice --keep ID    # revoke all sessions except this one
  sojourn principal logout alice --wait all   # wait until every region has applied it
  sojourn principal receipt --token BASE64    # show which regions have applied it
  sojourn principal erase alice               # also remove the name, devices and values

A principal is the user or machine that a session is logged in as. A session has a principal
only if one was set, for example with `sojourn session create --principal alice`.")]
pub(crate) struct PrincipalArgs {
    /// The `sojourn principal` subcommand to run.
    #[command(subcommand)]
    pub(crate) command: PrincipalCommand,
    /// The region or node to send requests to, the namespace, and the request timeout.
    #[command(flatten)]
    pub(crate) request_target: CommonRequestArgs,
}

/// The subcommands of `sojourn principal`, which list or revoke the sessions of a user or machine.
#[derive(Debug, Subcommand)]
pub(crate) enum PrincipalCommand {
    /// List a principal's sessions, most recent login first.
    #[command(after_help = "\
Examples:
  sojourn principal sessions alice
  sojourn principal sessions alice --namespace shop --output json")]
    Sessions {
        /// Principal whose sessions are listed.
        #[arg(value_name = "PRINCIPAL")]
        principal: String,
    },
    /// Revoke one of a principal's sessions, using a reference from `sojourn principal sessions`.
    #[command(after_help = "\
Examples:
  sojourn principal end alice REFERENCE
  sojourn principal end alice REFERENCE --reason lost-device --wait all
  sojourn principal end alice REFERENCE --consistency each-quorum --durability synced")]
    End {
        /// Principal that the session belongs to.
        #[arg(value_name = "PRINCIPAL")]
        principal: String,
        /// Session reference from `sojourn principal sessions` (32 hexadecimal digits, not a session ID).
        #[arg(value_name = "REFERENCE")]
        reference: String,
        /// Reason to record with the revocation.
        #[arg(long, default_value = "ended")]
        reason: String,
        /// The consistency level and durability of the revocation.
        #[command(flatten)]
        write: WriteArgs,
        /// Wait until these regions, or all regions, have applied the revocation.
        #[arg(long, value_delimiter = ',', value_name = "all|REGION,...")]
        wait: Vec<String>,
    },
    /// Show which regions have applied an earlier `principal logout` or `principal end`.
    #[command(after_help = "\
Examples:
  sojourn principal receipt --token BASE64
  sojourn principal receipt --token BASE64 --wait us,ap --timeout 30s")]
    Receipt {
        /// Receipt token printed by `logout` or `end`.
        #[arg(long, value_name = "BASE64")]
        token: String,
        /// Wait until these regions, or all regions, have applied the revocation.
        #[arg(long, value_delimiter = ',', value_name = "all|REGION,...")]
        wait: Vec<String>,
    },
    /// Revoke all of a principal's sessions in all regions (global logout).
    #[command(after_help = "\
Examples:
  sojourn principal logout alice
  sojourn principal logout alice --keep ID    # revoke all sessions except this one
  sojourn principal logout alice --wait all   # wait until every region has applied it
  sojourn principal logout alice --consistency each-quorum

A global logout is a single write. It also revokes sessions that have not yet replicated to the
local region. The exit code is 5 if a region listed in --wait has not applied the logout within
--timeout.")]
    Logout {
        /// Principal to log out.
        #[arg(value_name = "PRINCIPAL")]
        principal: String,
        /// ID of a session to keep valid, or - to read the ID from standard input.
        #[arg(long, value_name = "ID", allow_hyphen_values = true)]
        keep: Option<String>,
        /// The consistency level and durability of the logout.
        #[command(flatten)]
        write: WriteArgs,
        /// Wait until these regions, or all regions, have applied the logout.
        #[arg(long, value_delimiter = ',', value_name = "all|REGION,...")]
        wait: Vec<String>,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Log a principal out, and remove their name, devices and session content from all nodes.
    #[command(after_help = "\
Examples:
  sojourn principal erase alice
  sojourn principal erase alice --namespace shop --wait erased

An erasure covers one namespace and cannot be undone. The principal can log in again. Backups and
delivered events keep their data. The exit code is 5 if --wait times out.")]
    Erase {
        /// Principal to erase.
        #[arg(value_name = "PRINCIPAL")]
        principal: String,
        #[command(flatten)]
        wait: ErasureWaitArgs,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Show how far an earlier `principal erase` has progressed in each region.
    #[command(after_help = "\
Examples:
  sojourn principal erasure TOKEN
  sojourn principal erasure TOKEN --namespace shop --wait purged --wait-timeout 192h")]
    Erasure {
        /// Receipt token printed by `erase`.
        #[arg(value_name = "TOKEN")]
        token: String,
        #[command(flatten)]
        wait: ErasureWaitArgs,
    },
}

#[derive(Args, Debug)]
pub(crate) struct ErasureWaitArgs {
    /// Wait until all regions have reached this stage.
    #[arg(long, value_name = "STAGE")]
    pub(crate) wait: Option<AwaitedStage>,
    /// Maximum time for --wait.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_duration)]
    pub(crate) wait_timeout: Duration,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum AwaitedStage {
    /// The principal's sessions are rejected.
    LoggedOut,
    /// The data is gone from the records.
    Erased,
    /// The data is also gone from logs and files.
    Purged,
}

/// The arguments of `sojourn policy`, which shows or sets a namespace's timeouts, limits and default
/// consistency levels.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn policy list
  sojourn policy show bank
  sojourn policy set bank --preset aal2
  sojourn policy set --namespace bank --preset aal3 --sessions-max 3 --tighten-at-once

A policy sets a namespace's timeouts, limits and default consistency levels. `set` replaces the
whole policy, unless you pass --keep.")]
pub(crate) struct PolicyArgs {
    /// The `sojourn policy` subcommand to run.
    #[command(subcommand)]
    pub(crate) command: PolicyCommand,
    /// The region or node to send requests to, the namespace, and the request timeout.
    #[command(flatten)]
    pub(crate) request_target: CommonRequestArgs,
}

/// The subcommands of `sojourn policy`.
#[derive(Debug, Subcommand)]
pub(crate) enum PolicyCommand {
    /// Show a namespace's policy.
    #[command(after_help = "Examples:\n  sojourn policy show bank\n  sojourn policy show --namespace bank")]
    Show {
        /// Namespace whose policy is shown [default: default].
        #[arg(value_name = "NAMESPACE", id = POSITIONAL_NAMESPACE_ARG_ID, conflicts_with = "namespace")]
        positional_namespace: Option<String>,
    },
    /// List all namespaces that have a policy, with their settings.
    #[command(after_help = "Example:\n  sojourn policy list")]
    List,
    /// Replace or change a namespace's policy.
    Set(PolicySetArgs),
}

/// The arguments of `sojourn policy set`: a namespace, and its new timeouts, limits and default consistency
/// levels.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn policy set bank --preset aal2
  sojourn policy set --namespace bank --preset aal3 --sessions-max 3 --tighten-at-once
  sojourn policy set --namespace shop --idle 2h --write-consistency local-quorum
  sojourn policy set --namespace shop --idle 2h --consistency each-quorum
  sojourn policy set shop --idle 2h --keep      # change only this setting
  sojourn policy set shop --unset sessions-max  # remove only this setting

Without --keep or --unset, this command replaces the whole policy. Settings that you omit then
fall back to the node configuration.

--consistency and --durability apply only to this policy change. To set the defaults for session
requests, use --write-consistency, --read-consistency and --write-durability.")]
pub(crate) struct PolicySetArgs {
    /// Namespace whose policy is replaced [default: default].
    #[arg(value_name = "NAMESPACE", id = POSITIONAL_NAMESPACE_ARG_ID, conflicts_with = "namespace")]
    pub(crate) positional_namespace: Option<String>,
    /// Use the timeouts of a NIST SP 800-63B-4 assurance level: aal1, aal2 or aal3.
    #[arg(long, default_value = "", hide_default_value = true, value_name = "NAME")]
    pub(crate) preset: String,
    /// Default and maximum idle timeout.
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) idle: Option<Duration>,
    /// Default and maximum absolute timeout (session lifetime).
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) absolute: Option<Duration>,
    /// Maximum number of attributes per session.
    #[arg(long, value_name = "COUNT")]
    pub(crate) attributes_max: Option<u64>,
    /// Maximum size of an attribute value, in bytes.
    #[arg(long, value_name = "BYTES")]
    pub(crate) value_bytes_max: Option<u64>,
    /// Maximum encoded size of a session, in bytes.
    #[arg(long, value_name = "BYTES")]
    pub(crate) session_bytes_max: Option<u64>,
    /// Maximum number of sessions per principal; 0 means unlimited.
    #[arg(long, value_name = "COUNT")]
    pub(crate) sessions_max: Option<u64>,
    /// Reject a login that exceeds --sessions-max, instead of revoking the oldest session.
    #[arg(long, requires = "sessions_max")]
    pub(crate) refuse: bool,
    /// Whether to accept session IDs generated by the application's framework.
    #[arg(long, value_name = "BOOL")]
    pub(crate) adopted_ids: Option<bool>,
    /// Also apply the timeouts to existing sessions that were created with longer ones.
    #[arg(long)]
    pub(crate) tighten_at_once: bool,
    /// Session attributes to add to access tokens as claims, separated by commas.
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub(crate) token_claims: Vec<String>,
    /// Consistency level for writes that do not specify one.
    #[arg(long, value_enum, value_name = "LEVEL")]
    pub(crate) write_consistency: Option<WriteConsistencyLevel>,
    /// Consistency level for reads that do not specify one.
    #[arg(long, value_enum, value_name = "LEVEL")]
    pub(crate) read_consistency: Option<ReadConsistencyLevel>,
    /// Durability for writes that do not specify one.
    #[arg(long, value_enum, value_name = "LEVEL")]
    pub(crate) write_durability: Option<DurabilityLevel>,
    /// Keep the policy's other settings, instead of removing them.
    #[arg(long)]
    pub(crate) keep: bool,
    /// Remove these settings, and keep the others.
    #[arg(long, value_enum, value_name = "SETTINGS", value_delimiter = ',')]
    pub(crate) unset: Vec<PolicySetting>,
    /// Replicas that must acknowledge this policy change [default: local-one].
    #[arg(long, value_enum)]
    pub(crate) consistency: Option<WriteConsistencyLevel>,
    /// When this policy change is flushed to disk [default: buffered].
    #[arg(long, value_enum)]
    pub(crate) durability: Option<DurabilityLevel>,
    #[command(flatten)]
    pub(crate) confirm: ConfirmArgs,
}

/// A policy setting, named after the option that sets it.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum PolicySetting {
    Idle,
    Absolute,
    AttributesMax,
    ValueBytesMax,
    SessionBytesMax,
    SessionsMax,
    Refuse,
    AdoptedIds,
    TightenAtOnce,
    TokenClaims,
    WriteConsistency,
    ReadConsistency,
    WriteDurability,
}
