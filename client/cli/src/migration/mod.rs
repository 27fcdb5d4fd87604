//! `sojourn import redis` and `sojourn export redis`, which copy keys between Redis and Sojourn.
//!
//! | module | responsibility |
//! |---|---|
//! | `record`, `plan` | Decide what to do with a key. They are pure. |
//! | `pass` | Visits all keys in batches, and reconnects. |
//! | `preview` | Asks before a pass replaces or deletes keys. |
//! | `store` | Reads keys, and writes them with compare-and-set. |
//! | `endpoint`, `deployment`, `topology` | Reach standalone servers, Sentinel masters and clusters. |
//! | `state`, `report` | Write the state file and the report. |
//! | `check` | Reports whether the applications would work on Sojourn. |
//!
//! # Invariants
//! - A write is in the state file before it is sent, so the process may be killed at any point.
//! - Key names contain session IDs. They appear only in the state file and the report, which are private.

mod check;
mod deployment;
mod endpoint;
mod error;
mod key_type;
mod large_copy;
mod pass;
mod plan;
mod preview;
mod record;
mod report;
mod state;
mod store;
mod topology;

use std::path::Path;
use std::sync::mpsc::{self, Receiver};

use serde_json::json;
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::output::Output;

pub(crate) use self::check::check;
use self::check::check_before_import;
use self::deployment::Deployment;
use self::endpoint::Endpoint;
use self::error::{MigrationError, MigrationResult};
use self::pass::Migration;
use self::record::{Pair, Side};
use self::report::Counts;
use self::state::{Binding, State, with_suffix};
use self::store::{Store, StoreKind};
use crate::args::{ExportRedisArgs, ImportRedisArgs, MigrationArgs};

/// Runs `sojourn import redis`.
pub(crate) async fn import(args: ImportRedisArgs, output: &Output) -> Result<(), CliError> {
    run_until_interrupted(Side::Redis, Pair([args.from, args.to]), args.migration, output.clone()).await
}

/// Runs `sojourn export redis`.
pub(crate) async fn export(args: ExportRedisArgs, output: &Output) -> Result<(), CliError> {
    run_until_interrupted(Side::Sojourn, Pair([args.to, args.from]), args.migration, output.clone()).await
}

async fn run_until_interrupted(
    source: Side,
    urls: Pair<String>,
    args: MigrationArgs,
    output: Output,
) -> Result<(), CliError> {
    let (interrupter, interrupt) = mpsc::channel();
    // The Redis client blocks while it waits for replies, so it must not run in an async task.
    let mut worker = tokio::task::spawn_blocking(move || run(source, &urls, &args, &output, interrupt));
    let joined = tokio::select! {
        joined = &mut worker => joined,
        _ = tokio::signal::ctrl_c() => {
            drop(interrupter);
            worker.await
        }
    };
    Ok(joined.map_err(|error| CliError::Other(error.to_string()))??)
}

fn run(
    source: Side,
    urls: &Pair<String>,
    args: &MigrationArgs,
    output: &Output,
    interrupt: Receiver<()>,
) -> MigrationResult<()> {
    let (mut stores, binding) = connect(source, urls, args)?;
    if source == Side::Sojourn {
        check_prefix_is_listed(&mut stores[Side::Sojourn], &args.prefix, output)?;
    } else {
        warn_if_node_ignores_logouts(&mut stores[Side::Sojourn], output)?;
    }
    let state_path = args.state.clone().map_or_else(|| binding.default_path(), Ok)?;
    let report_path = with_suffix(&state_path, ".report");
    let target_address = binding.addresses[source.other()].clone();
    let state = State::open(&state_path, binding, args.addresses_changed)?;
    if source == Side::Sojourn && !state.existed && !args.overwrite && !args.verify {
        return Err(MigrationError::fatal(format!(
            "{} does not exist, and without it the export could undo logouts in Redis. Pass the import's state file \
             with --state, or pass --overwrite if no application uses these keys in Redis",
            state_path.display()
        )));
    }
    // A later run may be the cutover, which holds requests.
    let mut check_outcome = None;
    if source == Side::Redis && !state.existed {
        let redis = (urls[Side::Redis].as_str(), &args.connection);
        check_outcome =
            check_before_import(redis, &args.prefix, &mut stores[Side::Sojourn].deployment, output);
    }
    output.print_note(format!(
        "{} {}",
        if state.existed { "resuming from" } else { "new state:" },
        state_path.display()
    ));
    let mut migration = Migration { args, source, stores, state, output, endings_max: None, interrupt };
    if !migration.review(&target_address)? {
        return Ok(());
    }
    let mut last_counts = Counts::default();
    let mut run_passes = || loop {
        let report = migration.run_pass(args.verify)?;
        report.write(&report_path)?;
        last_counts = report.counts;
        output.print_line(last_counts.describe());
        let mut line = json!(last_counts);
        line["report"] = report_path.display().to_string().into();
        if let Some(outcome) = check_outcome.take() {
            line["check"] = outcome.to_json();
        }
        output.print_json_line(&line);
        match args.every {
            Some(pause) => migration.pause(pause)?,
            None => return MigrationResult::Ok(()),
        }
    };
    match run_passes() {
        Err(MigrationError::Interrupted) if args.every.is_some() => {}
        outcome => outcome?,
    }
    check_complete(last_counts, &report_path)
}

fn check_complete(counts: Counts, report_path: &Path) -> MigrationResult<()> {
    match counts.skipped + counts.different {
        0 => Ok(()),
        count => {
            Err(CliError::ChecksFailed(format!("keys not migrated: {count}; see {}", report_path.display()))
                .into())
        }
    }
}

/// Connects to both stores. It does not retry, because a first failure usually means a wrong option.
fn connect(
    source: Side,
    urls: &Pair<String>,
    args: &MigrationArgs,
) -> MigrationResult<(Pair<Store>, Binding)> {
    let from = args.connection.source_flags(&urls[source]);
    let to = args.connection.target_flags(&urls[source.other()]);
    let (redis, sojourn, redis_kind) = match source {
        Side::Redis => (from, to, StoreKind::RedisSource),
        Side::Sojourn => (to, from, StoreKind::RedisTarget),
    };
    let redis = Endpoint::new(&redis, args.database, 0)?;
    let sojourn = Endpoint::new(&sojourn, args.database, redis.settings.db())?;
    let mut binding = Binding {
        addresses: Pair([redis.address.to_string(), sojourn.address.to_string()]),
        databases: Pair([redis.settings.db(), sojourn.settings.db()]),
        prefix: args.prefix.clone(),
    };
    let sentinels = args.connection.sentinels(&redis)?;
    if let Some(sentinels) = &sentinels {
        binding.addresses[Side::Redis] += &format!(" ({})", sentinels.master_name);
    }
    let mut stores = Pair([
        Store { kind: redis_kind, deployment: Deployment::new(redis, sentinels) },
        Store { kind: StoreKind::Sojourn, deployment: Deployment::new(sojourn, None) },
    ]);
    stores.0.iter_mut().try_for_each(|store| store.deployment.discover())?;
    // Detect a node without the migration commands even if there are no keys yet.
    stores[Side::Sojourn].read(&[args.prefix.clone().into()])?;
    Ok((stores, binding))
}

fn check_prefix_is_listed(sojourn: &mut Store, prefix: &str, output: &Output) -> MigrationResult<()> {
    let (is_listed, unnamed): (bool, u64) =
        sojourn.deployment.query_master("SOJOURN.LISTED", redis::cmd("SOJOURN.LISTED").arg(prefix))?;
    if !is_listed {
        return Err(MigrationError::fatal(
            "Sojourn does not store the names of keys with this prefix; set `listed = true` in a [[redis.prefix]] \
             section that covers it",
        ));
    }
    if unnamed > 0 {
        output.print_note(format!(
            "warning: {unnamed} keys in this database have no stored name. Any of them that were written under this \
             prefix before it was listed are exported only if the state file or Redis knows them"
        ));
        output.print_json_line(&json!({ "unlisted": unnamed }));
    }
    Ok(())
}

fn warn_if_node_ignores_logouts(sojourn: &mut Store, output: &Output) -> MigrationResult<()> {
    let info: String = sojourn.deployment.query_master("INFO", redis::cmd("INFO").arg("server"))?;
    if !info.contains("sojourn_imports_keep_logouts:1") {
        output.print_note(
            "warning: this node's release imports sessions as new logins, which undoes global logouts and erasures; \
             upgrade all nodes first",
        );
    }
    Ok(())
}
