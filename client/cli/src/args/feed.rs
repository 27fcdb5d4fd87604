//! Arguments of `sojourn watch`, `sojourn archive` and `sojourn explain`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use sojourn_files::quantity::{parse_bytes, parse_duration};

use super::JSON_OUTPUT_ARG_ID;
use super::namespace::NamespaceArgs;

/// The options that select a change feed: its namespace, and the region to read it from.
#[derive(Args, Debug)]
pub(crate) struct ChangeFeedSourceArgs {
    /// The namespace whose change feed is read.
    #[command(flatten)]
    pub(crate) namespace: NamespaceArgs,
    /// The region to read the change feed from, and the connection timeout.
    #[command(flatten)]
    pub(crate) feed_connection: FeedConnectionArgs,
}

/// The `--region` and `--timeout` options of `sojourn explain` and the commands that read the change feed.
#[derive(Args, Debug)]
pub(crate) struct FeedConnectionArgs {
    /// Region to send requests to [default: the first that responds].
    #[arg(long, value_name = "NAME")]
    pub(crate) region: Option<String>,
    /// Timeout for connecting and for the first response.
    #[arg(long, value_parser = parse_duration, default_value = "10s", value_name = "DURATION")]
    pub(crate) timeout: Duration,
}

/// The arguments of `sojourn watch`, which streams session events.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn watch default
  sojourn watch shop --principal alice --values
  sojourn watch shop --cursor shop.cursor --json
  sojourn watch shop --states --values
  sojourn watch shop --count 10 --region us

Each line shows the time, the region that made the write, the session key, the principal and the
event. The session key identifies a session across events, but it cannot be used as a session
ID. With --cursor, the feed position is saved after each batch of events, and the next run
resumes from it. If the output fails, the command exits without saving the position.

A pipe cannot acknowledge events, so a consumer that crashes loses those that it has read but not
yet processed. For at-least-once delivery, use `sojourn forward`.")]
pub(crate) struct WatchArgs {
    /// The namespace whose events are printed, and the region to read them from.
    #[command(flatten)]
    pub(crate) source: ChangeFeedSourceArgs,
    /// Show only events for this principal's sessions.
    #[arg(long, value_name = "NAME")]
    pub(crate) principal: Option<String>,
    /// Show only events for this session ID; use - to read the ID from standard input.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    pub(crate) session: Option<String>,
    /// Include the written values in the events.
    #[arg(long)]
    pub(crate) values: bool,
    /// Print all live sessions, and then each session's current state whenever it changes.
    #[arg(long, conflicts_with_all = ["principal", "session"])]
    pub(crate) states: bool,
    /// File in which to save the feed position, and from which to resume.
    #[arg(long, value_name = "FILE")]
    pub(crate) cursor: Option<PathBuf>,
    /// Exit after at least this many events [default: run until Ctrl-C].
    #[arg(long, value_name = "EVENTS")]
    pub(crate) count: Option<u64>,
    /// Print one JSON object per line; the same as --output json.
    #[arg(long = "json", id = JSON_OUTPUT_ARG_ID)]
    pub(crate) json: bool,
}

/// The arguments of `sojourn archive`, which writes revoked and expired sessions to files.
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  sojourn archive shop --dir ended
  sojourn archive shop --dir ended --file-bytes-max 256MiB --region eu

Writes revoked and expired sessions to ended-000001.jsonl, ended-000002.jsonl and so on. Each
line is a JSON object with the session key, the principal, when and why the session ended, and
its final state if the nodes still have it. A \"missed\" event marks a gap in the change feed.
An \"erased\" event has the hash of an erased principal, whose earlier lines you must delete.

The feed position is saved in the file `cursor` in the same directory, and the next run resumes
from it. If this command crashes, the last few sessions may be archived twice.")]
pub(crate) struct ArchiveArgs {
    /// The namespace whose sessions are archived, and the region to read them from.
    #[command(flatten)]
    pub(crate) source: ChangeFeedSourceArgs,
    /// Archive directory; it is created if necessary.
    #[arg(long, value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// Start a new file before the current one exceeds this size; a session that is larger than this gets its
    /// own file.
    #[arg(long, value_parser = parse_bytes, default_value = "64MiB", value_name = "BYTES")]
    pub(crate) file_bytes_max: u64,
    /// Exit after archiving at least this many sessions [default: run until Ctrl-C].
    #[arg(long, value_name = "SESSIONS")]
    pub(crate) count: Option<u64>,
}

/// The arguments of `sojourn explain`, which shows a session's writes and the state of its replicas.
#[derive(Args, Debug)]
#[command(
    override_usage = "sojourn explain [OPTIONS] [NAMESPACE] <ID>",
    after_help = "\
Examples:
  sojourn explain default ID
  sojourn explain ID --namespace shop
  echo \"$ID\" | sojourn explain shop -

Lists the session's known writes, the node that made each one, and which writes won and why. It
then shows whether each replica is up to date. Attribute names and sizes are shown, but values
are not."
)]
pub(crate) struct ExplainArgs {
    /// Namespace of the session. Omit it to use --namespace or the default namespace [default: default].
    #[arg(value_name = "NAMESPACE", allow_hyphen_values = true)]
    first: String,
    /// Session ID, or - to read it from standard input.
    #[arg(value_name = "ID", allow_hyphen_values = true, default_value = "", hide_default_value = true)]
    pub(crate) id: String,
    /// Namespace of the session, as an alternative to the positional argument.
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    /// The region to send the request to, and the connection timeout.
    #[command(flatten)]
    pub(crate) feed_connection: FeedConnectionArgs,
}

impl ExplainArgs {
    /// Returns the namespace and the session ID. A single positional argument is always taken as the session
    /// ID. Fails if the namespace is given both as a positional argument and with `--namespace`.
    pub(crate) fn namespace_and_session_id(&self) -> Result<(&str, &str), String> {
        match (&self.namespace, self.id.as_str()) {
            (None, "") => Ok(("default", &self.first)),
            (Some(namespace), "") => Ok((namespace, &self.first)),
            (None, id) => Ok((&self.first, id)),
            (Some(_), _) => Err("the namespace is given twice, as an argument and with --namespace".into()),
        }
    }
}
