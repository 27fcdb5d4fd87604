//! Arguments of `sojourn session`.

use std::time::Duration;

use clap::{Arg, ArgAction, Args, Subcommand};
use sojourn_files::quantity::parse_duration;
use sojourn_toolkit::args::levels::{ReadConsistencyLevel, WriteArgs};
use sojourn_toolkit::args::shared::CommonRequestArgs;

use super::JSON_OUTPUT_ARG_ID;

/// The arguments of `sojourn session`: a subcommand, and the options that all its subcommands share.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn session create --region eu --attr theme=dark --idle 30m
  sojourn session get ID --region us
  sojourn session set ID cart='{\"tea\":2}' --json
  sojourn session add ID views=1 --member tags=vip
  sojourn session touch ID
  sojourn session rotate ID --principal alice --methods pwd
  sojourn session revoke ID --reason logout --wait all
  sojourn session receipt ID --token BASE64 --wait ap

Replace ID with the session ID printed by `create`, or by the latest `rotate`. Pass - as the ID
to read it from standard input, which keeps it out of process lists.")]
pub(crate) struct SessionArgs {
    /// The `sojourn session` subcommand to run.
    #[command(subcommand)]
    pub(crate) command: SessionCommand,
    /// The region or node to send requests to, the namespace, and the request timeout.
    #[command(flatten)]
    pub(crate) request_target: CommonRequestArgs,
    /// Causal token from an earlier response; the request sees at least that state. Has no effect on `create` and `receipt`.
    #[arg(long, global = true, value_name = "BASE64")]
    pub(crate) causal_token: Option<String>,
    /// The ID is a Django session key, which may come from another engine.
    #[arg(long, global = true)]
    pub(crate) django: bool,
}

/// The subcommands of `sojourn session`.
#[derive(Debug, Subcommand)]
pub(crate) enum SessionCommand {
    /// Create a session and print its ID, which cannot be retrieved later.
    Create(Box<CreateArgs>),
    /// Read a session.
    Get(GetArgs),
    /// Set attributes.
    Set(SetAttributesArgs),
    /// Remove attributes.
    Unset(UnsetAttributesArgs),
    /// Increment counters, and add or remove set members.
    Add(CounterAndSetChangeArgs),
    /// Extend a session's idle timeout.
    Touch(TouchArgs),
    /// Replace a session's ID and print the new one.
    Rotate(RotateArgs),
    /// Permanently revoke a session in all regions (logout).
    Revoke(RevokeArgs),
    /// Show which regions have applied a revocation.
    Receipt(RevocationReceiptArgs),
}

/// The positional argument that identifies a session by its ID.
#[derive(Args, Debug)]
pub(crate) struct SessionIdArg {
    /// Session ID, or - to read it from standard input.
    #[arg(value_name = "ID", allow_hyphen_values = true)]
    pub(crate) id: String,
}

/// The options that set the initial attributes of a new session.
#[derive(Args, Debug)]
pub(crate) struct InitialAttributeArgs {
    /// Set a text attribute; can be repeated.
    #[arg(long = "attr", value_name = "NAME=TEXT")]
    pub(crate) text: Vec<String>,
    /// Set a JSON attribute; can be repeated.
    #[arg(long = "attr-json", value_name = "NAME=JSON")]
    pub(crate) json: Vec<String>,
}

/// The options that log a user or machine in to a session, and describe how it authenticated.
#[derive(Args, Debug)]
pub(crate) struct AuthArgs {
    /// Log the session in as this principal (a user or a machine).
    #[arg(long, value_name = "NAME")]
    pub(crate) principal: Option<String>,
    /// Authentication assurance level of the login; higher is stronger.
    #[arg(long, requires = "principal", default_value_t = 1)]
    pub(crate) level: u32,
    /// Comma-separated authentication methods of the login, for example pwd,otp.
    #[arg(long, requires = "principal", value_delimiter = ',', value_name = "NAMES")]
    pub(crate) methods: Vec<String>,
    /// Comma-separated roles of the principal.
    #[arg(long, requires = "principal", value_delimiter = ',', value_name = "NAMES")]
    pub(crate) roles: Vec<String>,
    /// Device name to show in `sojourn principal sessions`.
    #[arg(long, requires = "principal", default_value = "", hide_default_value = true, value_name = "TEXT")]
    pub(crate) device: String,
}

/// The arguments of `sojourn session create`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn session create --attr theme=dark --idle 30m
  sojourn session create --principal alice --methods pwd,otp --level 2 --device laptop
  sojourn session create --attr-json cart='{\"tea\":2}' --consistency local-quorum

A timeout that exceeds the namespace's policy is rejected.")]
pub(crate) struct CreateArgs {
    /// The initial attributes of the new session.
    #[command(flatten)]
    pub(crate) attributes: InitialAttributeArgs,
    /// Optional login for the new session: the user or machine, and how it authenticated.
    #[command(flatten)]
    pub(crate) auth: AuthArgs,
    /// Idle timeout [default: from the policy, or the node configuration].
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) idle: Option<Duration>,
    /// Absolute timeout (session lifetime) [default: from the policy, or the node configuration].
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) absolute: Option<Duration>,
    /// The consistency level and durability of the write.
    #[command(flatten)]
    pub(crate) write: WriteArgs,
}

/// The arguments of `sojourn session get`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn session get ID --region us
  sojourn session get ID --attributes theme,cart    # read only these attributes
  sojourn session get ID --consistency local-quorum --output json
  sojourn session get ID --revocations-age-max 3s   # fail if revocations lag by more than 3 s

A read extends the session's idle timeout only with --touch. The revocation lag is how far the
responding node may be behind on another region's logouts.")]
pub(crate) struct GetArgs {
    /// The ID of the session to read.
    #[command(flatten)]
    pub(crate) target: SessionIdArg,
    /// Also extend the idle timeout.
    #[arg(long)]
    pub(crate) touch: bool,
    /// Read only these attributes (comma-separated).
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub(crate) attributes: Vec<String>,
    /// Replicas to read from [default: from the policy, or local-one].
    #[arg(long, value_enum)]
    pub(crate) consistency: Option<ReadConsistencyLevel>,
    /// Fail if the node may be further behind than this on any region's logouts (revocation lag).
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) revocations_age_max: Option<Duration>,
    /// Print how far the node may be behind on each region's logouts (the revocation lag).
    #[arg(long)]
    pub(crate) revocations_age: bool,
}

/// Builds the `--json-output` flag, which replaces the global `--json` flag in `sojourn session set`. In that
/// command, `--json` means that the attribute values are JSON.
fn build_json_output_flag() -> Arg {
    Arg::new(JSON_OUTPUT_ARG_ID)
        .long("json-output")
        .action(ArgAction::SetTrue)
        .help("The same as --output json; in this command, --json sets the value format")
}

/// The arguments of `sojourn session set`.
#[derive(Args, Debug)]
#[command(arg = build_json_output_flag(), after_help = "\
Examples:
  sojourn session set ID theme=dark
  sojourn session set ID cart='{\"tea\":2}' --json
  sojourn session set ID step=2 --if-here step=1   # compare and set

--if-here and --if-absent-here are checked only on the replica that handles the request.
Concurrent requests to different replicas can both succeed, so do not use them as a lock.")]
pub(crate) struct SetAttributesArgs {
    /// The ID of the session whose attributes are set.
    #[command(flatten)]
    pub(crate) target: SessionIdArg,
    /// Attributes to set; values are text unless you pass --json or --base64.
    #[arg(required = true, value_name = "NAME=VALUE")]
    pub(crate) attributes: Vec<String>,
    /// Write only if the attribute has this value on the replica that handles the request; can be repeated.
    #[arg(long, value_name = "NAME=VALUE")]
    pub(crate) if_here: Vec<String>,
    /// Write only if the attribute is absent on the replica that handles the request; can be repeated.
    #[arg(long, value_name = "NAME")]
    pub(crate) if_absent_here: Vec<String>,
    /// Treat the values as JSON documents (for JSON output, use --json-output).
    #[arg(long, conflicts_with = "base64")]
    pub(crate) json: bool,
    /// Treat the values as base64-encoded bytes.
    #[arg(long)]
    pub(crate) base64: bool,
    /// The consistency level and durability of the write.
    #[command(flatten)]
    pub(crate) write: WriteArgs,
}

/// The arguments of `sojourn session unset`, which removes attributes.
#[derive(Args, Debug)]
#[command(after_help = "\
Example:
  sojourn session unset ID theme cart")]
pub(crate) struct UnsetAttributesArgs {
    /// The ID of the session whose attributes are removed.
    #[command(flatten)]
    pub(crate) target: SessionIdArg,
    /// Names of the attributes to remove.
    #[arg(required = true, value_name = "NAME")]
    pub(crate) names: Vec<String>,
    /// The consistency level and durability of the write.
    #[command(flatten)]
    pub(crate) write: WriteArgs,
}

/// The arguments of `sojourn session add`, which changes a session's counters and sets.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn session add ID views=1 stock=-2
  sojourn session add ID --member tags=vip --remove-member tags=new")]
pub(crate) struct CounterAndSetChangeArgs {
    /// The ID of the session whose counters and sets are changed.
    #[command(flatten)]
    pub(crate) target: SessionIdArg,
    /// Counters and the amounts to add; a negative amount subtracts.
    #[arg(value_name = "COUNTER=AMOUNT", required_unless_present_any = ["members", "remove_members"])]
    pub(crate) counters: Vec<String>,
    /// Add a member to a set; can be repeated.
    #[arg(long = "member", value_name = "SET=MEMBER")]
    pub(crate) members: Vec<String>,
    /// Remove a member from a set; can be repeated.
    #[arg(long = "remove-member", value_name = "SET=MEMBER")]
    pub(crate) remove_members: Vec<String>,
    /// The consistency level and durability of the write.
    #[command(flatten)]
    pub(crate) write: WriteArgs,
}

/// The arguments of `sojourn session touch`, which restarts a session's idle timeout.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn session touch ID
  sojourn session touch ID --idle 2h   # also change the idle timeout
  sojourn session touch ID --region us --causal-token BASE64

A touch never extends a session beyond its absolute timeout.")]
pub(crate) struct TouchArgs {
    /// The ID of the session whose idle timeout is restarted.
    #[command(flatten)]
    pub(crate) target: SessionIdArg,
    /// New idle timeout, clamped to the range that the policy allows [default: unchanged].
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) idle: Option<Duration>,
    /// The consistency level and durability of the write.
    #[command(flatten)]
    pub(crate) write: WriteArgs,
}

/// The arguments of `sojourn session rotate`, which gives a session a new ID.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn session rotate ID                                   # the old ID stays valid for 30 s
  sojourn session rotate ID --grace 0s                        # the old ID is rejected immediately
  sojourn session rotate ID --principal alice --methods pwd   # log in, with no grace period

A rotation also extends the idle timeout. `sojourn watch` and `sojourn explain` report attempts
to use an old ID after its grace period.")]
pub(crate) struct RotateArgs {
    /// The session's current ID, which the rotation replaces.
    #[command(flatten)]
    pub(crate) target: SessionIdArg,
    /// Grace period in which the old ID stays valid, up to 10m [default: 30s, or 0s with --principal].
    #[arg(long, value_parser = parse_duration, value_name = "DURATION", conflicts_with = "principal")]
    pub(crate) grace: Option<Duration>,
    /// An optional login to apply together with the new session ID, such as after a password check or a
    /// second factor.
    #[command(flatten)]
    pub(crate) auth: AuthArgs,
    /// The consistency level and durability of the write.
    #[command(flatten)]
    pub(crate) write: WriteArgs,
}

/// The arguments of `sojourn session revoke`.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn session revoke ID --reason logout
  sojourn session revoke ID --wait all   # wait until every region has applied the revocation
  sojourn session revoke ID --consistency each-quorum --durability synced

The exit code is 5 if a region listed in --wait has not applied the revocation within --timeout.
To check again later, pass the printed receipt token to `sojourn session receipt`.")]
pub(crate) struct RevokeArgs {
    /// The ID of the session to revoke.
    #[command(flatten)]
    pub(crate) target: SessionIdArg,
    /// Reason to record with the revocation.
    #[arg(long, default_value = "logout")]
    pub(crate) reason: String,
    /// The consistency level and durability of the revocation.
    #[command(flatten)]
    pub(crate) write: WriteArgs,
    /// Wait until these regions, or all regions, have applied the revocation.
    #[arg(long, value_delimiter = ',', value_name = "all|REGION,...")]
    pub(crate) wait: Vec<String>,
}

/// The arguments of `sojourn session receipt`, which shows the regions that have applied a revocation.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn session receipt ID --token BASE64
  sojourn session receipt ID --token BASE64 --wait ap --timeout 30s")]
pub(crate) struct RevocationReceiptArgs {
    /// The ID of the revoked session.
    #[command(flatten)]
    pub(crate) target: SessionIdArg,
    /// Receipt token printed by `revoke`.
    #[arg(long, value_name = "BASE64")]
    pub(crate) token: String,
    /// Wait until these regions, or all regions, have applied the revocation.
    #[arg(long, value_delimiter = ',', value_name = "all|REGION,...")]
    pub(crate) wait: Vec<String>,
}
