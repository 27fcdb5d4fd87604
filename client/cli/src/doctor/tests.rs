use sojourn_client::cluster_types::{
    ExcludedNode, GetStatusResponse, InSyncState, InSyncStatus, NodeFault, PartitionDigest, PeerStatus,
};
use sojourn_toolkit::cluster::NodeEntry;

use super::*;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
const NODES: [&str; 9] = ["ap-1", "ap-2", "ap-3", "eu-1", "eu-2", "eu-3", "us-1", "us-2", "us-3"];
const VOTERS: [&str; 5] = ["ap-1", "eu-1", "eu-2", "us-1", "us-2"];

/// Builds the statuses of a nine-node cluster. Nodes whose names start with a prefix in `down` are stopped.
/// Each pair of prefixes in `cut_links` disconnects the matching nodes from each other.
fn cluster_views(down: &[&str], cut_links: &[(&str, &str)]) -> Vec<NodeStatusView> {
    let is_down = |name: &str| down.iter().any(|prefix| name.starts_with(prefix));
    let is_cut =
        |one: &str, other: &str| cut_links.iter().any(|(a, b)| one.starts_with(a) && other.starts_with(b));
    let view = |name: &str| {
        let peers = NODES.iter().filter(|peer| **peer != name).map(|peer| PeerStatus {
            name: (*peer).into(),
            connected: !is_down(peer) && !is_cut(name, peer) && !is_cut(peer, name),
            ..Default::default()
        });
        let status = GetStatusResponse {
            ready: true,
            raft_leader: 1,
            version: "2.0".into(),
            certificate_expires_at_ms: 365 * DAY_MS,
            peers: peers.collect(),
            ..Default::default()
        };
        NodeStatusView {
            node: NodeEntry { name: name.into(), region: name[..2].into(), address: String::new() },
            is_voter: VOTERS.contains(&name),
            status: if is_down(name) { Err("refused".into()) } else { Ok(status) },
        }
    };
    NODES.map(view).into()
}

fn headlines(views: &[NodeStatusView]) -> Vec<String> {
    diagnose_cluster(views, 0).iter().map(Finding::summary_line).collect()
}

fn causes(views: &[NodeStatusView]) -> Vec<ProblemKind> {
    diagnose_cluster(views, 0).iter().map(|finding| finding.cause).collect()
}

#[test]
fn a_healthy_cluster_has_no_findings() {
    assert_eq!(causes(&cluster_views(&[], &[])), []);
}

#[test]
fn network_partition_produces_one_finding() {
    let isolated = cluster_views(&[], &[("eu", "us"), ("eu", "ap")]);
    assert_eq!(headlines(&isolated), ["the cluster: network partition between regions [ap, us] and [eu]"]);

    let relayed = diagnose_cluster(&cluster_views(&[], &[("eu", "us")]), 0);
    assert_eq!(relayed.len(), 1);
    assert!(relayed[0].summary_line().starts_with("regions eu and us: partial network partition"));
    assert!(relayed[0].user_impact.contains("relayed through ap"));

    let one_link = cluster_views(&[], &[("eu-1", "eu-3")]);
    assert_eq!(headlines(&one_link), ["region eu: 1 of 3 links between nodes are down: eu-1 to eu-3"]);
}

#[test]
fn failed_disks_are_not_reported_as_network_partition() {
    let mut views = cluster_views(&[], &[("ap", "us"), ("ap", "eu")]);
    for view in &mut views[..3] {
        view.status.as_mut().unwrap().not_ready_reasons = vec!["disk error while writing".into()];
    }
    assert_eq!(headlines(&views), ["ap-1, ap-2, ap-3: not ready: disk error while writing"]);
}

#[test]
fn stopped_nodes_are_not_reported_as_network_partition() {
    assert_eq!(causes(&cluster_views(&["eu"], &[])), [ProblemKind::RegionUnreachable]);
    assert_eq!(
        headlines(&cluster_views(&["eu-1", "eu-3"], &[])),
        ["eu-1, eu-3: 2 of 3 nodes in region eu unreachable (eu-1: refused)"]
    );
}

#[test]
fn region_unreachable_only_from_cli_is_not_reported_down() {
    let mut views = cluster_views(&[], &[]);
    for view in views.iter_mut().filter(|view| view.node.region != "ap") {
        view.status = Err("timed out".into());
    }
    assert_eq!(causes(&views), [ProblemKind::StatusUnavailable]);
}

#[test]
fn detects_lost_majority_despite_stale_leader() {
    let lost = headlines(&cluster_views(&["eu", "us-1"], &[]));
    let expected =
        "the cluster: no Raft majority: only 2 of 5 voters are connected; unreachable: eu-1, eu-2, us-1";
    assert_eq!(lost.last().unwrap(), expected);

    let split = cluster_views(&[], &[("eu", "us"), ("eu", "ap"), ("ap", "us")]);
    assert_eq!(causes(&split), [ProblemKind::NetworkPartition, ProblemKind::NoRaftMajority]);

    let mut electing = cluster_views(&[], &[]);
    electing.iter_mut().for_each(|view| view.status.as_mut().unwrap().raft_leader = 0);
    assert_eq!(causes(&electing), [ProblemKind::NoRaftLeader]);
}

#[test]
fn nodes_with_the_same_problem_share_a_finding() {
    let headlines_after = |edit: fn(&mut GetStatusResponse)| {
        let mut views = cluster_views(&[], &[]);
        views[..2].iter_mut().for_each(|view| edit(view.status.as_mut().unwrap()));
        headlines(&views)
    };
    assert_eq!(
        headlines_after(|it| it.clock_offset_ms = -120),
        ["ap-1, ap-2: the clock is off (120 ms, 120 ms)"]
    );
    assert_eq!(
        headlines_after(|it| it.certificate_expires_at_ms = 9 * DAY_MS),
        ["ap-1, ap-2: the certificate expires soon (in 9 days, in 9 days)"]
    );
    let after_expiry = diagnose_cluster(&cluster_views(&[], &[]), 366 * DAY_MS);
    assert!(after_expiry[0].summary_line().contains("the certificate has expired"));
    assert_eq!(
        headlines_after(|it| (it.disk_bytes, it.disk_free_bytes) = (5 << 30, Some(4 << 30))),
        ["ap-1, ap-2: disk space is low (4.0 GiB free, 4.0 GiB free)"]
    );
    assert_eq!(
        headlines_after(|it| it.not_ready_reasons = vec!["starting".into()]),
        ["ap-1, ap-2: not ready: starting"]
    );
    assert_eq!(headlines_after(|it| it.warnings = vec!["wrong key".into()]), ["ap-1, ap-2: wrong key"]);
    assert!(
        headlines_after(|it| it.peers[0].lag_ms = 6_000)[0].starts_with("ap-1, ap-2: replication is lagging")
    );
    assert!(
        headlines_after(|it| it.version = "1.0".into())[0]
            .starts_with("the cluster: mixed versions: 1.0 (ap-1, ap-2); 2.0")
    );
}

#[test]
fn reports_divergence_only_if_it_persists() {
    let views_with_digest = |first: &'static str| {
        let mut views = cluster_views(&[], &[]);
        for (view, digest) in views.iter_mut().zip([first, "x", "x"]) {
            view.status.as_mut().unwrap().digests =
                vec![PartitionDigest { partition: 7, digest: digest.into(), records: 1 }];
        }
        views
    };
    assert_eq!(find_lasting_divergence(&views_with_digest("a"), &views_with_digest("x")), None);
    assert_eq!(find_lasting_divergence(&views_with_digest("a"), &views_with_digest("b")), None);
    let lasting = find_lasting_divergence(&views_with_digest("a"), &views_with_digest("a")).unwrap();
    assert!(lasting.problem.ends_with("(partition 7: ap-1 ≠ ap-2, ap-3)"), "{lasting:?}");
}

#[test]
fn names_the_node_that_the_majority_has_excluded() {
    let mut views = cluster_views(&[], &[]);
    // ap-1 (replica 1) and ap-2 (replica 2) blame each other. Each is the other's first peer.
    for (index, state, peer) in [(0, InSyncState::Member, 2), (1, InSyncState::ServingAsMinority, 1)] {
        let status = views[index].status.as_mut().unwrap();
        status.peers[0].replica_id = peer;
        let excluded = vec![ExcludedNode { replica_id: peer, fault: NodeFault::OutOfSync.into() }];
        status.in_sync = Some(InSyncStatus { state: state.into(), excluded, ..Default::default() });
    }
    assert_eq!(headlines(&views), ["ap-2: excluded from the in-sync set of region ap (out_of_sync)"]);
}

#[test]
fn reports_whether_the_remaining_nodes_serve() {
    for (state, lacks_current_replicas, effect) in [
        (InSyncState::ServingAsMinority, false, "The remaining replicas serve"),
        (InSyncState::Member, true, "Some Redis keys are unavailable"),
        (InSyncState::NoMajority, false, "The region rejects all requests"),
    ] {
        let mut views = cluster_views(&["ap-2", "ap-3"], &[]);
        views[0].status.as_mut().unwrap().in_sync =
            Some(InSyncStatus { state: state.into(), lacks_current_replicas, ..Default::default() });
        let finding = &diagnose_cluster(&views, 0)[0];
        assert!(finding.user_impact.starts_with(effect), "{finding:?}");
    }
}

#[test]
fn does_not_blame_the_network_for_a_failed_disk() {
    let mut views = cluster_views(&[], &[("ap-1", "ap-2")]);
    assert_eq!(causes(&views), [ProblemKind::LinksDown]);
    let status = views[0].status.as_mut().unwrap();
    status.peers[0].replica_id = 2;
    let excluded = vec![ExcludedNode { replica_id: 2, fault: NodeFault::Disk.into() }];
    status.in_sync = Some(InSyncStatus { state: InSyncState::Member.into(), excluded, ..Default::default() });
    assert_eq!(causes(&views), [ProblemKind::NodeExcluded]);
}
