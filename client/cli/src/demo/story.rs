//! The steps of the demo scenario.

use std::time::Duration;

use sojourn_client::{Auth, Changes, Error, Session, SessionId, Value};
use sojourn_toolkit::cluster::{LocalCluster, compare_digests};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::wan::LinkMode;

use super::cast::{Cast, outcome};
use super::checks::Transcript;

/// How long the regions may take to converge after the network partition heals.
const AGREE_MAX: Duration = Duration::from_secs(20);
/// The name of the node that the demo kills and restarts.
const VICTIM: &str = "us-2";

/// The IDs of the two sessions that the demo uses.
struct Sessions {
    /// The session that stays valid throughout the network partition.
    kept: SessionId,
    /// The session that is revoked during the network partition.
    ended: SessionId,
}

/// Runs all steps of the demo in order.
pub(crate) async fn tell(
    cluster: &LocalCluster,
    cast: &Cast,
    transcript: &mut Transcript<'_>,
) -> Result<(), CliError> {
    let sessions = login(cast, transcript).await?;
    cut(cluster, transcript)?;
    write_on_both_sides(cast, &sessions.kept, transcript).await?;
    log_out_on_one_side(cast, &sessions.ended, transcript).await?;
    crash(cluster, cast, &sessions.kept, transcript).await?;
    heal(cluster, transcript).await?;
    merged(cast, &sessions.kept, transcript).await?;
    ended(cast, &sessions.ended, transcript).await;
    Ok(())
}

async fn login(cast: &Cast, transcript: &mut Transcript<'_>) -> Result<Sessions, CliError> {
    transcript.scene("Ada logs in to region eu and fills her cart");
    let content = Changes::new()
        .auth(Auth::new("ada").level(2).method("pwd").method("otp").role("customer"))
        .set("theme", "dark")
        .set("cart", Value::json(r#"{"tea":2}"#))
        .add("visits", 1)
        .add_member("tags", "new");
    let (kept, token) = cast.eu.create(content).await?;
    let (ended, ended_token) =
        cast.eu.create(Changes::new().auth(Auth::new("ada")).set("device", "phone")).await?;
    for (region, app) in [("us", &cast.us), ("ap", &cast.ap)] {
        let read = app.read_after(&kept, &token).await?;
        let fields = [
            ("principal", "ada", read.principal().unwrap_or("nobody")),
            ("theme", "dark", read.text("theme").unwrap_or("unset")),
            ("cart", r#"{"tea":2}"#, read.text("cart").unwrap_or("unset")),
        ];
        for (name, expected, got) in fields {
            transcript.check(&format!("{region} reads her {name}"), expected, got);
        }
        let level = read.auth.as_ref().map_or(0, |auth| auth.level);
        transcript.check(&format!("{region} reads her assurance level"), 2, level);
        transcript.check(&format!("{region} reads her visit counter"), 1, read.counter("visits"));
        transcript.check(&format!("{region} reads her tags"), "new".into(), members(&read, "tags"));
        let second = app.read_after(&ended, &ended_token).await?;
        transcript.check(
            &format!("{region} reads her second session, on her phone"),
            "phone",
            second.text("device").unwrap_or("unset"),
        );
    }
    Ok(Sessions { kept, ended })
}

fn cut(cluster: &LocalCluster, transcript: &mut Transcript<'_>) -> Result<(), CliError> {
    transcript.scene("Network partition: eu is isolated from us and ap");
    for far in ["us", "ap"] {
        cluster.links().set("eu", far, false, LinkMode::Cut)?;
    }
    let cut = cluster.links().report().iter().filter(|link| link.mode == LinkMode::Cut).count();
    transcript.check("both links are cut in both directions", 4, cut);
    Ok(())
}

async fn write_on_both_sides(
    cast: &Cast,
    id: &SessionId,
    transcript: &mut Transcript<'_>,
) -> Result<(), CliError> {
    transcript.scene("Both sides of the partition keep writing to the same session");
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
    transcript.check("eu accepts the write", "OK".into(), outcome(&cast.eu.write(id, eu).await));
    transcript.check("us accepts the write", "OK".into(), outcome(&cast.us.write(id, us).await));
    let (in_eu, in_us) = (cast.eu.read(id).await?, cast.us.read(id).await?);
    transcript.check("eu reads its own theme", "light", in_eu.text("theme").unwrap_or("unset"));
    transcript.check("us reads its own theme", "blue", in_us.text("theme").unwrap_or("unset"));
    transcript.check(
        "eu cannot see the currency set in us",
        "unset",
        in_eu.text("currency").unwrap_or("unset"),
    );
    transcript.check(
        "us cannot see the language set in eu",
        "unset",
        in_us.text("language").unwrap_or("unset"),
    );
    Ok(())
}

async fn log_out_on_one_side(
    cast: &Cast,
    id: &SessionId,
    transcript: &mut Transcript<'_>,
) -> Result<(), CliError> {
    transcript.scene("Ada logs out of her phone in eu; the logout cannot reach us yet");
    transcript.check("eu accepts the logout", "OK".into(), outcome(&cast.eu.log_out(id).await));
    transcript.check(
        "eu rejects the session immediately",
        "SESSION_REVOKED".into(),
        outcome(&cast.eu.read(id).await),
    );
    transcript.check("us still accepts a touch", "OK".into(), outcome(&cast.us.touch(id).await));
    let later = cast.us.write(id, Changes::new().set("device", "tablet")).await;
    transcript.check("us still accepts a write after the logout", "OK".into(), outcome(&later));
    Ok(())
}

async fn crash(
    cluster: &LocalCluster,
    cast: &Cast,
    id: &SessionId,
    transcript: &mut Transcript<'_>,
) -> Result<(), CliError> {
    transcript.scene(&format!("Node {VICTIM} is killed with SIGKILL during the partition"));
    let synced = cast.us.write_synced(id, Changes::new().set("note", "before the crash")).await;
    transcript.check("us syncs a write to disk before the crash", "OK".into(), outcome(&synced));
    let before = incarnation(cluster).await;
    cluster.kill(VICTIM).await?;
    let address = || Changes::new().set("address", "Main St 1");
    let mut while_down = cast.us.write(id, address()).await;
    // A write that was in flight when the node died may or may not have been applied, so the client library
    // does not retry it at another node. The application can safely retry this one, because setting an
    // attribute is idempotent.
    if while_down.as_ref().is_err_and(Error::is_retryable) {
        while_down = cast.us.write(id, address()).await;
    }
    transcript.check("us accepts writes while the node is down", "OK".into(), outcome(&while_down));
    cluster.restart(VICTIM).await?;
    cluster.wait_node(VICTIM).await?;
    let is_new = before > 0 && incarnation(cluster).await > before;
    transcript.check("the node restarts and rejoins with a higher incarnation number", true, is_new);
    Ok(())
}

/// Returns the incarnation of `NODE_TO_KILL`, or 0 if that node does not respond.
async fn incarnation(cluster: &LocalCluster) -> u32 {
    let views = cluster.views(false).await;
    let victim = views.iter().find(|view| view.node.name == VICTIM);
    victim.and_then(|view| view.status.as_ref().ok()).map_or(0, |status| status.incarnation)
}

async fn heal(cluster: &LocalCluster, transcript: &mut Transcript<'_>) -> Result<(), CliError> {
    transcript.scene("The partition heals");
    let differing = compare_digests(&cluster.views(true).await).differing.len();
    transcript.check("the replicas had diverged during the partition", true, differing > 0);
    let before = transcript.elapsed();
    cluster.links().heal_all();
    cluster.wait_equal(AGREE_MAX).await;
    let comparison = compare_digests(&cluster.views(true).await);
    let verdict = if comparison.agrees() { "equal".to_owned() } else { format!("{comparison:?}") };
    transcript.check("all nine nodes converge to identical state", "equal".to_owned(), verdict);
    let took = transcript.elapsed().saturating_sub(before);
    transcript.note(&format!(
        "compared the replicas of {} partitions, {} ms after the links were restored",
        comparison.compared,
        took.as_millis()
    ));
    Ok(())
}

async fn merged(cast: &Cast, id: &SessionId, transcript: &mut Transcript<'_>) -> Result<(), CliError> {
    transcript.scene("Every region has the same merged session");
    for (region, app) in [("eu", &cast.eu), ("us", &cast.us), ("ap", &cast.ap)] {
        let session = app.read(id).await?;
        let fields = [
            ("language", "de", "set in eu"),
            ("coupon", "eu10", "set in eu"),
            ("currency", "usd", "set in us"),
            ("theme", "blue", "set on both sides; the last writer wins"),
            ("cart", "unset", "removed in us, unchanged in eu"),
            ("note", "before the crash", "on disk before the crash"),
            ("address", "Main St 1", "written while a node was down"),
        ];
        for (name, expected, why) in fields {
            let got = session.text(name).unwrap_or("unset");
            transcript.check(&format!("{region}: {name} is {expected:?} ({why})"), expected, got);
        }
        let visits = session.counter("visits");
        transcript.check(
            &format!("{region}: visits is 6 (1 initially, plus 2 in eu and 3 in us)"),
            6,
            visits,
        );
        let tags = members(&session, "tags");
        transcript.check(
            &format!("{region}: tags are beta,vip (each added on one side)"),
            "beta,vip".into(),
            tags,
        );
    }
    Ok(())
}

async fn ended(cast: &Cast, id: &SessionId, transcript: &mut Transcript<'_>) {
    transcript.scene("The logout wins in every region, even over later writes");
    for (region, app) in [("eu", &cast.eu), ("us", &cast.us), ("ap", &cast.ap)] {
        let read = outcome(&app.read(id).await);
        transcript.check(&format!("{region}: a read is rejected"), "SESSION_REVOKED".into(), read);
        let write = outcome(&app.write(id, Changes::new().set("device", "laptop")).await);
        transcript.check(&format!("{region}: a write is rejected"), "SESSION_REVOKED".into(), write);
    }
}

fn members(session: &Session, set: &str) -> String {
    let members = session.sets.get(set).into_iter().flatten();
    members.map(|member| String::from_utf8_lossy(member).into_owned()).collect::<Vec<_>>().join(",")
}
