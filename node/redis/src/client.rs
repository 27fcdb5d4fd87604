//! The state that Redis commands share per node and per connection, and the code that runs them as
//! transactions of the request service.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_base::env::Environment;
use sojourn_base::security::Passwords;
use sojourn_base::transport::{Account, ClientBuffers};
use sojourn_config::RedisConfig;
use sojourn_service::access::{Caller, Role};
use sojourn_service::service::Permit;
use sojourn_service::service::keys::{Context, Decision, KeyAccess, Keys, Opened, Wait};

use super::channels::Channels;
use super::commands::Command;
use super::discards::DiscardLog;
use super::error::{Answer, LOADING, error};
use super::events::Events;
use super::keyspace::{Effects, Planner, Reads, Transaction};
use super::protocol::{Limits, Reply};
use super::rules::{Families, Rules};
use super::script::{Scripts, Slots};
use super::stats::Stats;

/// The number of logical databases. `SELECT` numbers them from 0.
pub(super) const DATABASES: u32 = 16;
/// The bytes that a connection may buffer before they count against the node's buffer budget. This is enough
/// for a pipeline of typical sessions.
const FREE_BYTES: usize = 128 << 10;

/// The state that all Redis connections of a node share.
pub(super) struct Shared {
    pub(super) keys: Arc<Keys>,
    pub(super) env: Environment,
    pub(super) rules: Rules,
    pub(super) families: Mutex<Families>,
    pub(super) discards: DiscardLog,
    /// The namespace of each database, indexed by database number.
    pub(super) namespaces: Vec<String>,
    pub(super) channels: Arc<Channels>,
    pub(super) events: Events,
    pub(super) scripts: Scripts,
    pub(super) script_slots: Slots,
    /// The passwords by user name. The common password is stored under the empty name.
    pub(super) passwords: Arc<Passwords>,
    pub(super) buffers: Arc<ClientBuffers>,
    pub(super) limits: Limits,
    pub(super) config: RedisConfig,
    pub(super) stats: Stats,
    pub(super) http_requests: AtomicU64,
}

impl Shared {
    /// Fails if the node is not ready. The error is always `LOADING`, regardless of the cause, because
    /// clients and health checks recognize that error.
    pub(super) fn check_ready(&self) -> Answer<()> {
        self.keys.check_ready().or_else(|_| error(LOADING))
    }

    /// Counts an HTTP request that arrived on the Redis port, and logs a warning each time the total doubles.
    pub(super) fn report_http_request(&self, from: &str) {
        let total = self.http_requests.fetch_add(1, Ordering::Relaxed) + 1;
        if total.is_power_of_two() {
            sojourn_base::warn!(
                from,
                total,
                "closed a Redis connection that sent an HTTP request, possibly from a web page"
            );
        }
    }

    /// Counts and logs a connection that was rejected by a connection limit. `user` names the user whose
    /// limit was reached, and is empty if the limit was `redis.connections_max`.
    pub(super) fn report_rejection(&self, user: &str) {
        let total = self.keys.counters().redis().connection_rejected();
        // Clients retry in a tight loop, which must not flood the log.
        if total.is_power_of_two() {
            sojourn_base::warn!(
                total,
                user,
                "rejected a Redis client: reached redis.connections_max or the user's connection limit"
            );
        }
    }
}

/// The context in which a connection's commands run: the authenticated user, the selected database and the
/// memory account.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) shared: Arc<Shared>,
    pub(super) caller: Caller,
    pub(super) database: u32,
    pub(super) reads: Arc<Mutex<Reads>>,
    pub(super) account: Account,
}

/// The version of each watched key at the time of `WATCH`, by key name.
pub(super) type Watched = BTreeMap<Bytes, u64>;

impl Client {
    pub(super) fn new(shared: Arc<Shared>, caller: Caller) -> Self {
        let account = shared.buffers.open_account(FREE_BYTES);
        Self { shared, caller, database: 0, reads: Arc::default(), account }
    }

    pub(super) fn user(&self) -> &str {
        self.caller.name().unwrap_or_default()
    }

    pub(super) fn in_database(&self, database: u32) -> Self {
        Self { database, ..self.clone() }
    }

    pub(super) fn namespace(&self) -> &str {
        self.shared.namespaces.get(self.database as usize).map_or("", String::as_str)
    }

    /// Checks the client's grant and rate limit for one command. `audit_name` is the command's name in
    /// uppercase.
    #[inline]
    pub(super) fn permit(&self, audit_name: &'static str, role: Role) -> Answer<Permit<'_>> {
        Ok(Permit::request(&self.caller, audit_name, role, self.namespace())?)
    }

    #[inline]
    pub(super) fn planner(&self) -> Planner<'_> {
        Planner {
            rules: &self.shared.rules,
            families: &self.shared.families,
            reads: &self.reads,
            database: self.database,
            emits_events: self.shared.events.are_heard(),
            effects: Effects::default(),
        }
    }

    pub(super) fn count(&self, command: Command, reply: &Reply) {
        self.shared.keys.counters().redis().tally().add(command.index, matches!(reply, Reply::Error(_)));
    }

    /// Applies the side effects of a committed transaction: counts discarded writes, emits `del` events, and
    /// schedules `expired` events.
    #[inline]
    pub(super) fn report(&self, effects: Effects) {
        let shared = &self.shared;
        for rule in effects.discarded {
            shared.discards.record(rule, shared.keys.counters(), shared.env.clock.monotonic());
        }
        for name in effects.deleted {
            shared.events.deleted(self, &name);
        }
        for (name, at_ms) in effects.expiring {
            shared.events.will_expire(self.database, name, at_ms);
        }
    }

    /// Runs `run` as an atomic transaction on the keys in `names` and `watched`.
    ///
    /// `run` may be called several times, and only its last call counts. Nothing is written if `run` fails.
    /// If a watched key has changed, nothing is written and the result is `None`.
    pub(super) async fn transact<T: Send>(
        &self,
        permit: &Permit<'_>,
        names: impl IntoIterator<Item = Bytes>,
        (access, wait): (KeyAccess, Option<Wait>),
        watched: &Watched,
        mut run: impl FnMut(&mut Transaction<'_>) -> Answer<T> + Send,
    ) -> Answer<Option<T>> {
        let names: BTreeSet<Bytes> = names.into_iter().chain(watched.keys().cloned()).collect();
        let mut result = Ok(None);
        let mut effects = Effects::default();
        let mut charge = self.account.charge(0);
        // Stop early if the connection was evicted for using too much memory, because nobody will read the
        // reply.
        let check_open = || {
            if self.account.evicted().is_cancelled() {
                error("OOM the connection exceeded its buffer limit")
            } else {
                Ok(())
            }
        };
        let decide = |keys: Vec<(&[u8], Opened<'_>)>, context: &Context<'_>| {
            let mut planner = self.planner();
            let mut decision = Decision::Commit(Vec::new());
            let has_changed = |(name, opened): &(&[u8], Opened<'_>)| {
                watched.get(*name).is_some_and(|seen| {
                    *seen != opened.version() && !sojourn_model::injected_bug!(WatchIsIgnored)
                })
            };
            result = match keys.iter().any(has_changed) {
                true => Ok(None),
                false => Transaction::open(keys, context).and_then(|mut transaction| {
                    check_open()?;
                    let outcome = run(&mut transaction)?;
                    charge.set(transaction.bytes());
                    // The charge above can exceed the buffer budget and evict this connection, so check again
                    // before the commit.
                    check_open()?;
                    decision = transaction.finish(&mut planner);
                    Ok(Some(outcome))
                }),
            };
            // Each run replaces the effects of the previous run, so a retried transaction applies them only
            // once.
            effects = planner.effects;
            decision
        };
        self.shared.keys.execute(permit, names.into_iter().collect(), access, wait, decide).await?;
        self.report(effects);
        result
    }

    /// Reads the current versions of the given keys. Every later read in the region returns these versions or
    /// newer ones.
    pub(super) async fn versions(&self, permit: &Permit<'_>, names: BTreeSet<Bytes>) -> Answer<Watched> {
        let mut versions = Watched::new();
        let read = |keys: Vec<(&[u8], Opened<'_>)>, _: &Context<'_>| {
            versions =
                keys.iter().map(|(name, opened)| (Bytes::copy_from_slice(name), opened.version())).collect();
            Decision::Commit(Vec::new())
        };
        // Use an empty write, because it waits until the versions that it read are acknowledged. After a
        // plain read, the next `GET` could still return an older value from another replica, and `EXEC` would
        // not detect that.
        let access = KeyAccess { writes: true, looks_up: false, locks_first: false };
        self.shared.keys.execute(permit, names.into_iter().collect(), access, None, read).await?;
        Ok(versions)
    }
}
