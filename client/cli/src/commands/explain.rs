//! The `sojourn explain` command, which shows a session's write history.

use serde_json::{Value as Json, json};
use sojourn_client::feed_types::{
    Comparison, ExplainResponse, KnownWrite, Liveness, ReplicaState, Verdict, WriteKind,
};
use sojourn_forward::internal::json::to_hex;
use sojourn_toolkit::cluster::ClusterLocation;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::{Output, Table, format_byte_size};

use super::{feed, session};
use crate::args::ExplainArgs;
use crate::time_format::{format_datetime, format_rfc3339};

/// Prints a session's known writes, whether each write won or lost conflict resolution, and the state of each
/// replica.
pub(crate) async fn run(
    target: &ClusterLocation,
    args: ExplainArgs,
    output: &Output,
) -> Result<(), CliError> {
    let (namespace, id) = args.namespace_and_session_id().map_err(CliError::Usage)?;
    let id = session::read_session_id(id)?;
    let client = feed::connect_to_change_feed(target, &args.feed_connection).await?;
    let explanation = client.explain(namespace, &id).await;
    let explanation =
        explanation.map_err(|error| CliError::from(error).with_not_found_hint(namespace, client.region()))?;
    print_explanation(&explanation, output);
    output.print_json(&explanation_to_json(&explanation));
    Ok(())
}

fn print_explanation(explanation: &ExplainResponse, output: &Output) {
    output.print_line(format!("{} (partition {})", to_hex(&explanation.key), explanation.partition));
    let liveness_text = match explanation.liveness() {
        Liveness::Revoked => "permanently revoked".to_owned(),
        Liveness::Expired => format!("expired at {}", format_datetime(explanation.expires_at_ms)),
        Liveness::Partial => {
            "incomplete: the replicas that responded have only part of the session".to_owned()
        }
        _ => format!("live; expires at {} if idle", format_datetime(explanation.expires_at_ms)),
    };
    output.print_line(format!(
        "{liveness_text}; absolute deadline {}",
        format_datetime(explanation.absolute_deadline_ms)
    ));
    let mut writes = Table::new(["TIME", "WRITER", "WRITE", "SIZE", "OUTCOME"]);
    for write in &explanation.writes {
        let time = if write.at_ms > 0 { format_rfc3339(write.at_ms) } else { "-".to_owned() };
        writes.add_row([
            time,
            format_originating_node(write),
            describe_write(write),
            format_write_size(write),
            describe_write_outcome(write).to_owned(),
        ]);
    }
    output.print_line("");
    output.print_table(&writes);
    let mut replicas = Table::new(["REPLICA", "REGION", "STATE"]);
    for replica in &explanation.replicas {
        let name = replica_name_or_id(&replica.name, replica.replica_id);
        replicas.add_row([name, replica.region.clone(), describe_replica_state(replica).to_owned()]);
    }
    output.print_line("");
    output.print_table(&replicas);
}

fn replica_name_or_id(name: &str, replica_id: u32) -> String {
    if name.is_empty() { format!("replica {replica_id}") } else { name.to_owned() }
}

fn format_originating_node(write: &KnownWrite) -> String {
    if write.replica_id == 0 {
        return "-".to_owned();
    }
    let name = replica_name_or_id(&write.replica_name, write.replica_id);
    if write.region.is_empty() { name } else { format!("{name} ({})", write.region) }
}

fn describe_write(write: &KnownWrite) -> String {
    let name = &write.name;
    match write.kind() {
        WriteKind::Create => "created".to_owned(),
        WriteKind::SetAttribute => format!("set {name}"),
        WriteKind::RemoveAttribute => format!("removed {name}"),
        WriteKind::Login => "login".to_owned(),
        WriteKind::Counter if write.seq == 0 => format!("counter {name} (total)"),
        WriteKind::Counter => format!("counter {name}"),
        WriteKind::Set if write.seq == 0 => format!("member set {name}"),
        WriteKind::Set => format!("changed member set {name}"),
        WriteKind::Touch => "last used".to_owned(),
        WriteKind::Rotate => "ID rotated".to_owned(),
        WriteKind::RotateWithoutGrace => "ID rotated with no grace period".to_owned(),
        WriteKind::Replay => "old ID used".to_owned(),
        WriteKind::Revoke => format!("revoked: {name}"),
        WriteKind::Lapse => "content dropped after the idle timeout".to_owned(),
        WriteKind::EndByPrincipal => format!("revoked through its principal: {name}"),
        WriteKind::Unspecified => "unknown write type (from a newer release)".to_owned(),
    }
}

fn format_write_size(write: &KnownWrite) -> String {
    match write.kind() {
        WriteKind::SetAttribute => format_byte_size(write.size),
        WriteKind::Set => format!("{} members", write.size),
        WriteKind::Counter => write.amount.map_or_else(String::new, |amount| format!("{amount:+}")),
        _ => String::new(),
    }
}

fn describe_write_outcome(write: &KnownWrite) -> &'static str {
    match write.verdict() {
        Verdict::Holds => match write.kind() {
            WriteKind::Create => "in effect",
            WriteKind::Touch => "latest known activity",
            WriteKind::Lapse => "in effect: no replica has later activity",
            WriteKind::Revoke | WriteKind::EndByPrincipal => "in effect: a revocation is final",
            _ => "in effect: supersedes all earlier writes",
        },
        Verdict::HoldsHigherStamp => "won: latest timestamp among concurrent writes",
        Verdict::HoldsOverRemoval => "won: a value wins over a concurrent removal",
        Verdict::HoldsLowerPrivilege => "won: lowest privilege among concurrent logins",
        Verdict::HoldsFirstLogin => "won: earliest of concurrent logins with equal privilege",
        Verdict::HoldsWithoutGrace => "won: a rotation with no grace period wins over one that has one",
        Verdict::LostToRotationWithoutGrace => "lost: a concurrent rotation had no grace period",
        Verdict::LostLowerStamp => "lost: a concurrent write has a later timestamp",
        Verdict::LostRemoval => "lost: a concurrent value wins over a removal",
        Verdict::LostHigherPrivilege => "lost: a concurrent login has lower privilege",
        Verdict::LostLaterLogin => "lost: a concurrent login with equal privilege was earlier",
        Verdict::Counts => match write.kind() {
            WriteKind::Replay => "recorded at most once per minute per node",
            _ => "merged with the other changes to this field",
        },
        Verdict::LostToEnd => "lost: the session has ended",
        Verdict::Replaced => "overwritten by a later write",
        Verdict::Unspecified => "unknown outcome (from a newer release)",
    }
}

fn describe_replica_state(replica: &ReplicaState) -> &'static str {
    match replica.comparison() {
        Comparison::Equal => "up to date",
        Comparison::Behind => "behind: some writes are missing",
        Comparison::Missing => "missing or incomplete",
        Comparison::Unreachable => "unreachable",
        Comparison::Unspecified => "unknown",
    }
}

fn explanation_to_json(explanation: &ExplainResponse) -> Json {
    let writes = explanation.writes.iter().map(|write| {
        json!({
            "kind": write.kind().as_str_name(), "name": write.name, "replica_id": write.replica_id,
            "replica": write.replica_name, "region": write.region, "incarnation": write.incarnation,
            "seq": write.seq, "at_ms": write.at_ms, "size": write.size, "amount": write.amount,
            "verdict": write.verdict().as_str_name(),
        })
    });
    let replicas = explanation.replicas.iter().map(|replica| {
        json!({
            "replica_id": replica.replica_id, "replica": replica.name, "region": replica.region,
            "comparison": replica.comparison().as_str_name(),
        })
    });
    json!({
        "key": to_hex(&explanation.key), "partition": explanation.partition,
        "created_at_ms": explanation.created_at_ms, "expires_at_ms": explanation.expires_at_ms,
        "absolute_deadline_ms": explanation.absolute_deadline_ms,
        "liveness": explanation.liveness().as_str_name(),
        "writes": writes.collect::<Vec<_>>(), "replicas": replicas.collect::<Vec<_>>(),
    })
}
