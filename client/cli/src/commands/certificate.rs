//! The `sojourn certificate` command, which revokes and lists the certificates of nodes and clients.

use std::path::Path;

use futures::future::join_all;
use serde_json::{Value as Json, json};
use sojourn_client::Client;
use sojourn_client::access_types::{
    CertificateRevocation, ListCertificatesRequest, ListCertificatesResponse, NodeCertificate,
    RevokeCertificateRequest,
};
use sojourn_client::cluster_types::{GetStatusResponse, Member, NodeState};
use sojourn_files::{pem, text};
use sojourn_node::internal::{CertificateInfo, RevocationSet};
use sojourn_node::security::PeerIdentity;
use sojourn_toolkit::cluster::{ClusterLocation, NodeEntry};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use sojourn_toolkit::output::{Output, Table};

use crate::args::{CertificateCommand, RevokeCertificateArgs};
use crate::confirm::look_up;
use crate::time_format::format_datetime;

/// How many digits of a key's hash a table shows.
const SHORT_HASH_DIGITS: usize = 16;

pub(crate) async fn run(
    target: &ClusterLocation,
    command: CertificateCommand,
    output: &Output,
) -> Result<(), CliError> {
    match command {
        CertificateCommand::Revoke(args) => revoke(target, &args, output).await,
        CertificateCommand::List(request) => list(&request.connect(target).await?, output).await,
    }
}

async fn revoke(
    target: &ClusterLocation,
    args: &RevokeCertificateArgs,
    output: &Output,
) -> Result<(), CliError> {
    let mut request = RevokeCertificateRequest {
        node: args.node.clone().unwrap_or_default(),
        client: args.client.clone().unwrap_or_default(),
        now_ms: host::now_unix_ms(),
        force: args.force,
        ..RevokeCertificateRequest::default()
    };
    let mut scope = "all certificates".to_owned();
    let mut keep = None;
    if let Some(path) = &args.file {
        let (der, certificate) = read_certificate(path)?;
        request.only = der.into();
        match certificate.identity {
            PeerIdentity::Node { name, .. } => request.node = name,
            PeerIdentity::Client { name } => request.client = name,
        }
        scope = format!("the certificate {}", path.display());
    } else if let Some(path) = &args.keep {
        let (der, certificate) = read_certificate(path)?;
        request.keep = der.into();
        keep = Some(certificate);
        scope = format!("the certificates older than {}", path.display());
    }
    let mut state = target.load_cluster_state().await?;
    let node = state.nodes.iter().find(|node| node.name == request.node).cloned();
    // A stolen node could claim to be the only one, and confirm the revocation without applying it.
    if state.nodes.iter().any(|node| node.name != request.node) {
        state.nodes.retain(|node| node.name != request.node);
    } else if args.file.is_none() && args.keep.is_none() {
        return Err(CliError::Other(format!("found no other node that could revoke {}", request.node)));
    }
    let cluster = args.change.connect_to(&state).await?;
    if let Some((node, keep)) = node.zip(keep).filter(|_| !args.force) {
        check_node_has_loaded(&cluster, &node, &keep).await?;
    }
    let response = cluster.revoke_certificate(request.clone()).await?;
    let (kind, name) =
        if request.node.is_empty() { ("client", &request.client) } else { ("node", &request.node) };
    if args.file.is_none() && args.keep.is_none() {
        let revoked =
            cluster.list_certificates(ListCertificatesRequest {}).await.unwrap_or_default().revocations;
        let until_ms = RevocationSet::from_iter(revoked).issued_until_ms(&format!("{kind}/{name}"));
        if let Some(until_ms) = until_ms.filter(|until_ms| *until_ms < request.now_ms) {
            scope = "the earlier certificates".to_owned();
            output.print_note(format!(
                "warning: this repeats the revocation of the certificates issued until {}; to revoke later ones, add --force",
                format_datetime(until_ms)
            ));
        }
    }
    output.print_line(format!("revoked {scope} of {kind} {name}"));
    if args.node.is_some() && args.keep.is_none() {
        suggest_removal(&cluster, name, &state.nodes, output).await;
    }
    args.change.report(&response, json!({ "owner": format!("{kind}/{name}") }), output)
}

/// Only the node knows which certificate it has loaded, because its connections outlive a renewal.
async fn check_node_has_loaded(
    cluster: &Client,
    node: &NodeEntry,
    keep: &CertificateInfo,
) -> Result<(), CliError> {
    let is_older = |used: &NodeCertificate| used.node == node.name && used.issued_at_ms < keep.issued_at_ms;
    let problem = match look_up(cluster.list_certificates_at(&node.address)).await {
        Ok(report) if !report.nodes.iter().any(is_older) => return Ok(()),
        Ok(_) => "still uses an older certificate, so it would stop; install the new one first",
        Err(_) => {
            "does not respond, and cannot start again unless it has the new certificate; start it first"
        }
    };
    Err(CliError::ChecksFailed(format!("{} {problem}, or add --force", node.name)))
}

/// Prints how to remove a revoked node. `others` are the remaining nodes. Those that are down do not prevent a
/// revocation, which must also work during a network partition.
async fn suggest_removal(cluster: &Client, name: &str, others: &[NodeEntry], output: &Output) {
    output.print_note(format!("unless {name} is already removed, run `sojourn node remove {name}` next"));
    let mut voters = look_up(cluster.members()).await.unwrap_or_default().members;
    voters.retain(|member| member.voter);
    let is_other_voter = |other: &str| other != name && voters.iter().any(|voter| voter.name == other);
    let other_voters = others.iter().filter(|node| is_other_voter(&node.name));
    let statuses = join_all(other_voters.map(|node| look_up(cluster.status(&node.address, false)))).await;
    let count_connected = |status: &GetStatusResponse| {
        1 + status.peers.iter().filter(|peer| peer.connected && is_other_voter(&peer.name)).count()
    };
    if let Some(connected) = statuses.iter().flatten().map(count_connected).max()
        && 2 * connected <= voters.len()
    {
        output.print_note(format!(
            "warning: only {connected} of {} Raft voters are connected, so the removal fails until a majority is back",
            voters.len()
        ));
    }
}

/// Returns the first certificate of a PEM file in DER format, and its description.
fn read_certificate(path: &Path) -> Result<(Vec<u8>, CertificateInfo), CliError> {
    let problem =
        |error: &dyn std::fmt::Display| CliError::Usage(format!("{}: {error}", text::display_path(path)));
    let text = text::read_pem(path).map_err(|error| problem(&error))?;
    let chain = pem::parse_certificates(&text).map_err(|error| problem(&error))?;
    let der = chain.first().map(|leaf| leaf.to_vec()).unwrap_or_default();
    let (cluster_id, _) =
        PeerIdentity::cluster_and_identity_from_certificate(&der).map_err(|error| problem(&error))?;
    let certificate = CertificateInfo::parse(&der, &cluster_id).map_err(|error| problem(&error))?;
    Ok((der, certificate))
}

async fn list(cluster: &Client, output: &Output) -> Result<(), CliError> {
    let first = cluster.list_certificates(ListCertificatesRequest {}).await?;
    let mut members = cluster.members().await?.members;
    members.retain(|member| member.state() != NodeState::Removed);
    members.sort_by(|one, other| (&one.region, &one.name).cmp(&(&other.region, &other.name)));
    let reports = join_all(members.iter().map(async |member| {
        // What a revoked node says about itself is worthless.
        if certificate_of(member, &first).is_some_and(|certificate| certificate.revoked) {
            return None;
        }
        cluster.list_certificates_at(&member.address).await.ok()
    }))
    .await;
    let all_reports = || reports.iter().flatten().chain([&first]);
    let revoked: RevocationSet = all_reports().flat_map(|report| report.revocations.clone()).collect();
    let mut revocations = revoked.to_vec();
    revocations.sort_by_key(|revocation| revocation.revoked_at_ms);

    let mut table =
        Table::new(["NODE", "REGION", "KEY", "ISSUED", "EXPIRES", "STATE", "MISSING REVOCATIONS"]);
    let mut nodes = Vec::new();
    for (member, report) in members.iter().zip(&reports) {
        let views = || report.iter().chain(all_reports()).filter_map(|report| certificate_of(member, report));
        let certificate = views().next();
        let state = match certificate {
            None => "unknown",
            Some(used) if views().any(|view| view.revoked && view.key_sha256 == used.key_sha256) => "revoked",
            Some(used) if used.expires_at_ms < host::now_unix_ms() => "expired",
            Some(_) => "valid",
        };
        let missing = report.as_ref().map(|report| {
            let enforced: RevocationSet = report.revocations.iter().cloned().collect();
            revocations.iter().filter(|revocation| !enforced.implies(revocation)).count()
        });
        table.add_row([
            member.name.clone(),
            member.region.clone(),
            certificate.map(|used| short_hash(&used.key_sha256)).unwrap_or_default(),
            certificate.map(|used| format_datetime(used.issued_at_ms)).unwrap_or_default(),
            certificate.map(|used| format_datetime(used.expires_at_ms)).unwrap_or_default(),
            state.to_owned(),
            missing.map_or_else(|| "unknown".to_owned(), |count| count.to_string()),
        ]);
        nodes.push(json!({
            "node": member.name, "region": member.region, "state": state, "missing_revocations": missing,
            "key_sha256": certificate.map(|used| &used.key_sha256),
            "issued_at_ms": certificate.map(|used| used.issued_at_ms),
            "expires_at_ms": certificate.map(|used| used.expires_at_ms),
        }));
    }
    output.print_table(&table);
    print_revocations(&revocations, output);
    let revocations: Vec<_> = revocations.iter().map(revocation_to_json).collect();
    output.print_json(&json!({ "nodes": nodes, "revocations": revocations }));
    Ok(())
}

fn certificate_of<'a>(member: &Member, report: &'a ListCertificatesResponse) -> Option<&'a NodeCertificate> {
    report.nodes.iter().find(|certificate| certificate.node == member.name)
}

fn print_revocations(revocations: &[CertificateRevocation], output: &Output) {
    output.print_line("");
    if revocations.is_empty() {
        return output.print_line("no certificates are revoked, except by CRL files");
    }
    let mut table = Table::new(["OWNER", "REVOKED", "CERTIFICATES"]);
    for revocation in revocations {
        let scope = if revocation.key_sha256.is_empty() {
            format!("issued until {}", format_datetime(revocation.issued_until_ms))
        } else {
            format!("with key {}", short_hash(&revocation.key_sha256))
        };
        table.add_row([revocation.owner.clone(), format_datetime(revocation.revoked_at_ms), scope]);
    }
    output.print_table(&table);
}

fn revocation_to_json(revocation: &CertificateRevocation) -> Json {
    let is_by_name = revocation.key_sha256.is_empty();
    json!({
        "owner": revocation.owner, "revoked_at_ms": revocation.revoked_at_ms,
        "key_sha256": (!is_by_name).then_some(&revocation.key_sha256),
        "issued_until_ms": is_by_name.then_some(revocation.issued_until_ms),
    })
}

fn short_hash(hash: &str) -> String {
    hash.chars().take(SHORT_HASH_DIGITS).collect()
}
