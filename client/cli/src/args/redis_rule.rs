//! Arguments of `sojourn redis-rule`.

use clap::{Args, Subcommand};

use super::{AccessChangeArgs, AccessRequestArgs, ConfirmArgs};

/// The subcommands of `sojourn redis-rule`.
#[derive(Debug, Subcommand)]
#[command(after_help = "Example:\n  sojourn redis-rule set login: --after-delete never")]
pub(crate) enum RedisRuleCommand {
    /// Replace the rule for a key prefix, on every node.
    #[command(
        after_help = "Example:\n  sojourn redis-rule set login: --after-delete never --principal user.id"
    )]
    Set {
        /// Key prefix that the rule applies to.
        #[arg(value_name = "PREFIX")]
        prefix: String,
        #[command(flatten)]
        settings: RedisRuleSettings,
        /// Keep the rule's other settings, instead of removing them.
        #[arg(long)]
        keep: bool,
        #[command(flatten)]
        change: AccessChangeArgs,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Remove the rule for a key prefix.
    #[command(after_help = "Example:\n  sojourn redis-rule remove login:")]
    Remove {
        /// Key prefix that the rule applies to.
        #[arg(value_name = "PREFIX")]
        prefix: String,
        #[command(flatten)]
        change: AccessChangeArgs,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// List the cluster's rules, without those in configuration files.
    #[command(after_help = "Example:\n  sojourn redis-rule list")]
    List(AccessRequestArgs),
}

/// The settings of a rule, of which at least one is required.
#[derive(Args, Debug)]
#[group(required = true, multiple = true)]
pub(crate) struct RedisRuleSettings {
    /// When a deleted key may be written again.
    #[arg(long, value_name = "RULE", value_parser = ["never", "if_seen_absent", "always"])]
    pub(crate) after_delete: Option<String>,
    /// Dotted path to the user name in the value, for global logout. If repeated, the first match counts.
    #[arg(long, value_name = "PATH")]
    pub(crate) principal: Vec<String>,
    /// Merge concurrent writes by top-level JSON field.
    #[arg(long, value_name = "BOOL")]
    pub(crate) merge_json: Option<bool>,
    /// Store key names, so that SCAN and KEYS return them.
    #[arg(long, value_name = "BOOL")]
    pub(crate) listed: Option<bool>,
}
