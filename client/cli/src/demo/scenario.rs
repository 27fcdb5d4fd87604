//! The steps of the demo scenario.

use std::time::Duration;

use sojourn_client::{Auth, Changes, Error, Session, SessionId, Value};
use sojourn_toolkit::cluster::{LocalCluster, compare_digests};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::wan::LinkMode;

use super::apps::{RegionalApps, format_result_code};
use super::transcript::DemoTranscript;

/// How long the regions may take to converge after the network partition heals.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(20);
/// The name of the node that the demo kills and restarts.
const NODE_TO_KILL: &str = "us-2";

/// The IDs of the two sessions that the demo uses.
struct DemoSessions {
    /// The session that the demo never logs out. It is written on both sides of the network partition, and
    /// then merged.
    surviving_session_id: SessionId,
    /// The session that is revoked during the network partition.
    revoked_session_id: SessionId,
}

/// Runs all steps of the demo in order.
pub(crate) async fn run_scenario(
    cluster: &LocalCluster,
    apps: &RegionalApps,
    transcript: &mut DemoTranscript<'_>,
) -> Result<(), CliError> {
    let sessions = log_in_and_replicate(apps, transcript).await?;
    isolate_eu_region(cluster, transcript)?;
    write_on_both_sides_of_partition(apps, &sessions.surviving_session_id, transcript).await?;
    log_out_during_partition(apps, &sessions.revoked_session_id, transcript).await?;
    kill_and_restart_node(cluster, apps, &sessions.surviving_session_id, transcript).await?;
    heal_partition_and_check_convergence(cluster, transcript).await?;
    check_merged_session(apps, &sessions.surviving_session_id, transcript).await?;
    check_revoked_session(apps, &sessions.revoked_session_id, transcript).await;
    Ok(())
}

async fn log_in_and_replicate(
    apps: &RegionalApps,
    transcript: &mut DemoTranscript<'_>,
) -> Result<DemoSessions, CliError> {
    transcript.start_step("Ada logs in to region eu and fills her cart");
    let content = Changes::new()
        .auth(Auth::new("ada").level(2).method("pwd").method("otp").role("customer"))
        .set("theme", "dark")
        .set("cart", Value::json(r#"{"tea":2}"#))
        .add("visits", 1)
        .add_member("tags", "new");
    let (surviving_session_id, token) = apps.eu.create_session(content).await?;
    let (revoked_session_id, revoked_token) =
        apps.eu.create_session(Changes::new().auth(Auth::new("ada")).set("device", "phone")).await?;
    for (region, app) in [("us", &apps.us), ("ap", &apps.ap)] {
        let read = app.read_session_with_causal_token(&surviving_session_id, &token).await?;
        let fields = [
            ("principal", "ada", read.principal().unwrap_or("nobody")),
            ("theme", "dark", read.text("theme").unwrap_or("unset")),
            ("cart", r#"{"tea":2}"#, read.text("cart").unwrap_or("unset")),
        ];
        for (name, expected, got) in fields {
            transcript.check_equal(&format!("{region} reads her {name}"), expected, got);
        }
        let level = read.auth.as_ref().map_or(0, |auth| auth.level);
        transcript.check_equal(&format!("{region} reads her assurance level"), 2, level);
        transcript.check_equal(&format!("{region} reads her visit counter"), 1, read.counter("visits"));
        transcript.check_equal(
            &format!("{region} reads her tags"),
            "new".into(),
            format_set_members(&read, "tags"),
        );
        let second = app.read_session_with_causal_token(&revoked_session_id, &revoked_token).await?;
        transcript.check_equal(
            &format!("{region} reads her second session, on her phone"),
            "phone",
            second.text("device").unwrap_or("unset"),
        );
    }
    Ok(DemoSessions { surviving_session_id, revoked_session_id })
}

fn isolate_eu_region(cluster: &LocalCluster, transcript: &mut DemoTranscript<'_>) -> Result<(), CliError> {
    transcript.start_step("Network partition: eu is isolated from us and ap");
    for other_region in ["us", "ap"] {
        cluster.wan_links().set_link_mode("eu", other_region, false, LinkMode::Cut)?;
    }
    let cut =
        cluster.wan_links().wan_link_statuses().iter().filter(|link| link.mode == LinkMode::Cut).count();
    transcript.check_equal("both links are cut in both directions", 4, cut);
    Ok(())
}

async fn write_on_both_sides_of_partition(
    apps: &RegionalApps,
    id: &SessionId,
    transcript: &mut DemoTranscript<'_>,
) -> Result<(), CliError> {
    transcript.start_step("Both sides of the partition keep writing to the same session");
    let eu = Changes::new()
        .set("language", "de")
        .set("theme", "light")
        .set("coupon", "eu10")
        .add("visits", 2)
        .add_member("tags", "vip");
    let us = Changes::new()
        .set("currency", "usd")
        .set("theme", "blue")
        .remove("cart")
        .add("visits", 3)
        .add_member("tags", "beta")
        .remove_member("tags", "new");
    transcript.check_equal(
        "eu accepts the write",
        "OK".into(),
        format_result_code(&apps.eu.update_session(id, eu).await),
    );
    transcript.check_equal(
        "us accepts the write",
        "OK".into(),
        format_result_code(&apps.us.update_session(id, us).await),
    );
    let in_eu = apps.eu.read_session(id).await?;
    let in_us = apps.us.read_session(id).await?;
    transcript.check_equal("eu reads its own theme", "light", in_eu.text("theme").unwrap_or("unset"));
    transcript.check_equal("us reads its own theme", "blue", in_us.text("theme").unwrap_or("unset"));
    transcript.check_equal(
        "eu cannot see the currency set in us",
        "unset",
        in_eu.text("currency").unwrap_or("unset"),
    );
    transcript.check_equal(
        "us cannot see the language set in eu",
        "unset",
        in_us.text("language").unwrap_or("unset"),
    );
    Ok(())
}

async fn log_out_during_partition(
    apps: &RegionalApps,
    id: &SessionId,
    transcript: &mut DemoTranscript<'_>,
) -> Result<(), CliError> {
    transcript.start_step("Ada logs out of her phone in eu; the logout cannot reach us yet");
    transcript.check_equal(
        "eu accepts the logout",
        "OK".into(),
        format_result_code(&apps.eu.log_out(id).await),
    );
    transcript.check_equal(
        "eu rejects the session immediately",
        "SESSION_REVOKED".into(),
        format_result_code(&apps.eu.read_session(id).await),
    );
    transcript.check_equal(
        "us still accepts a touch",
        "OK".into(),
        format_result_code(&apps.us.touch_session(id).await),
    );
    let later = apps.us.update_session(id, Changes::new().set("device", "tablet")).await;
    transcript.check_equal(
        "us still accepts a write after the logout",
        "OK".into(),
        format_result_code(&later),
    );
    Ok(())
}

async fn kill_and_restart_node(
    cluster: &LocalCluster,
    apps: &RegionalApps,
    id: &SessionId,
    transcript: &mut DemoTranscript<'_>,
) -> Result<(), CliError> {
    transcript.start_step(&format!("Node {NODE_TO_KILL} is killed with SIGKILL during the partition"));
    let synced = apps.us.update_session_durably(id, Changes::new().set("note", "before the crash")).await;
    transcript.check_equal(
        "us syncs a write to disk before the crash",
        "OK".into(),
        format_result_code(&synced),
    );
    let before = fetch_killed_node_incarnation(cluster).await;
    cluster.kill_node(NODE_TO_KILL).await?;
    let address = || Changes::new().set("address", "Main St 1");
    let mut while_down = apps.us.update_session(id, address()).await;
    // A write that was in flight when the node died may or may not have been applied, so the client library
    // does not retry it at another node. The application can safely retry this one, because setting an
    // attribute is idempotent.
    if while_down.as_ref().is_err_and(Error::is_retryable) {
        while_down = apps.us.update_session(id, address()).await;
    }
    transcript.check_equal(
        "us accepts writes while the node is down",
        "OK".into(),
        format_result_code(&while_down),
    );
    cluster.restart_node(NODE_TO_KILL).await?;
    cluster.wait_until_node_ready(NODE_TO_KILL).await?;
    let is_new = before > 0 && fetch_killed_node_incarnation(cluster).await > before;
    transcript.check_equal("the node restarts and rejoins with a higher incarnation number", true, is_new);
    Ok(())
}

/// Returns the incarnation number of `NODE_TO_KILL`, which increases each time the node starts. Returns 0 if
/// the node does not respond.
async fn fetch_killed_node_incarnation(cluster: &LocalCluster) -> u32 {
    let views = cluster.fetch_node_views(false).await;
    let victim = views.iter().find(|view| view.node.name == NODE_TO_KILL);
    victim.and_then(|view| view.status.as_ref().ok()).map_or(0, |status| status.incarnation)
}

async fn heal_partition_and_check_convergence(
    cluster: &LocalCluster,
    transcript: &mut DemoTranscript<'_>,
) -> Result<(), CliError> {
    transcript.start_step("The partition heals");
    let differing = compare_digests(&cluster.fetch_node_views(true).await).divergent_partitions.len();
    transcript.check_equal("the replicas had diverged during the partition", true, differing > 0);
    let before = transcript.elapsed();
    cluster.wan_links().heal_all_links();
    cluster.wait_for_convergence(CONVERGENCE_TIMEOUT).await;
    let comparison = compare_digests(&cluster.fetch_node_views(true).await);
    let verdict = if comparison.is_converged() { "equal".to_owned() } else { format!("{comparison:?}") };
    transcript.check_equal("all nine nodes converge to identical state", "equal".to_owned(), verdict);
    let took = transcript.elapsed().saturating_sub(before);
    transcript.print_note(&format!(
        "compared the replicas of {} partitions, {} ms after the links were restored",
        comparison.compared_partition_count,
        took.as_millis()
    ));
    Ok(())
}

async fn check_merged_session(
    apps: &RegionalApps,
    id: &SessionId,
    transcript: &mut DemoTranscript<'_>,
) -> Result<(), CliError> {
    transcript.start_step("Every region has the same merged session");
    for (region, app) in [("eu", &apps.eu), ("us", &apps.us), ("ap", &apps.ap)] {
        let session = app.read_session(id).await?;
        let fields = [
            ("language", "de", "set in eu"),
            ("coupon", "eu10", "set in eu"),
            ("currency", "usd", "set in us"),
            ("theme", "blue", "set on both sides; the last writer wins"),
            ("cart", "unset", "removed in us, unchanged in eu"),
            ("note", "before the crash", "on disk before the crash"),
            ("address", "Main St 1", "written while a node was down"),
        ];
        for (name, expected, explanation) in fields {
            let got = session.text(name).unwrap_or("unset");
            transcript.check_equal(
                &format!("{region}: {name} is {expected:?} ({explanation})"),
                expected,
                got,
            );
        }
        let visits = session.counter("visits");
        transcript.check_equal(
            &format!("{region}: visits is 6 (1 initially, plus 2 in eu and 3 in us)"),
            6,
            visits,
        );
        let tags = format_set_members(&session, "tags");
        transcript.check_equal(
            &format!("{region}: tags are beta,vip (each added on one side)"),
            "beta,vip".into(),
            tags,
        );
    }
    Ok(())
}

async fn check_revoked_session(apps: &RegionalApps, id: &SessionId, transcript: &mut DemoTranscript<'_>) {
    transcript.start_step("The logout wins in every region, even over later writes");
    for (region, app) in [("eu", &apps.eu), ("us", &apps.us), ("ap", &apps.ap)] {
        let read = format_result_code(&app.read_session(id).await);
        transcript.check_equal(&format!("{region}: a read is rejected"), "SESSION_REVOKED".into(), read);
        let write = format_result_code(&app.update_session(id, Changes::new().set("device", "laptop")).await);
        transcript.check_equal(&format!("{region}: a write is rejected"), "SESSION_REVOKED".into(), write);
    }
}

fn format_set_members(session: &Session, set: &str) -> String {
    let members = session.sets.get(set).into_iter().flatten();
    members.map(|member| String::from_utf8_lossy(member).into_owned()).collect::<Vec<_>>().join(",")
}
