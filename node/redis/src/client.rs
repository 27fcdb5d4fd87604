//! The state that Redis commands share per node and per connection, and the code that runs them as
//! transactions of the request service.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use sojourn_base::env::{Environment, Rng};
use sojourn_base::security::PasswordStore;
use sojourn_base::status::{Failure, Reason};
use sojourn_base::transport::{ClientBufferBudget, ConnectionMemoryAccount};
use sojourn_config::RedisConfig;
use sojourn_service::access::{Caller, Role};
use sojourn_service::internal::Method;
use sojourn_service::internal::readiness::Verdict;
use sojourn_service::service::RequestPermit;
use sojourn_service::service::keys::{
    CommandHandlerOutcome, KeyRequestContext, RedisKeyAccessMode, RedisKeyService, RedisKeyView,
    RedisSlowPathReason,
};
use tokio::sync::watch;

use super::channels::PubSubBroker;
use super::commands::Command;
use super::discards::WriteAfterLogoutReporter;
use super::error::{CommandResult, LOADING_ERROR, fail_with_reply};
use super::events::KeyEventNotifier;
use super::failover::{AnnouncementSchedule, SentinelDirectory};
use super::keyspace::{CommitEffects, RecentlyReadKeys, Shards, Transaction, WritePlanner};
use super::protocol::{CommandLimits, Reply};
use super::rules::CurrentRules;
use super::script::{ScriptCache, ScriptConcurrencyLimiter};
use super::sparse_collections::SparseCollections;
use super::stats::ServerInfoStats;
use super::unfinished_logouts::UnfinishedLogouts;
use super::usage::{UsageGathering, WriteSampler};

/// The number of bytes that each connection may buffer before the node-wide limit on client buffers applies.
/// This is enough for a typical pipeline of session commands.
const BUFFER_BYTES_EXEMPT_FROM_BUDGET: usize = 128 << 10;

/// The state that all Redis connections of a node share.
pub(super) struct SharedServerState {
    pub(super) key_service: Arc<RedisKeyService>,
    pub(super) env: Environment,
    pub(super) key_rules: CurrentRules,
    pub(super) write_sampler: WriteSampler,
    pub(super) usage_gathering: UsageGathering,
    pub(super) write_after_logout_reporter: WriteAfterLogoutReporter,
    /// The number of outdated entries that this node has dropped from Spring's expiration indexes.
    pub(super) abandoned_expirations: Mutex<usize>,
    /// The namespace of each database, indexed by database number.
    pub(super) namespace_by_database: Vec<String>,
    pub(super) pubsub_broker: Arc<PubSubBroker>,
    pub(super) key_event_notifier: KeyEventNotifier,
    pub(super) script_cache: Arc<ScriptCache>,
    pub(super) script_limiter: ScriptConcurrencyLimiter,
    /// The passwords by user name. The default user's password (`redis.password_file`) is stored under the
    /// empty name.
    pub(super) passwords: Arc<PasswordStore>,
    pub(super) client_buffer_budget: Arc<ClientBufferBudget>,
    pub(super) command_limits: CommandLimits,
    pub(super) config: RedisConfig,
    pub(super) info_command_stats: ServerInfoStats,
    pub(super) rejected_http_request_count: AtomicU64,
    pub(super) verdicts: watch::Receiver<Verdict>,
    /// Whether the node is closing its connections, or is about to.
    pub(super) is_moving_clients: AtomicBool,
    pub(super) announcements: Mutex<AnnouncementSchedule>,
    pub(super) sentinels: Mutex<SentinelDirectory>,
    /// Detects when the neighbors must start or stop listing this node.
    pub(super) could_be_master: AtomicBool,
    /// Since when the subscriptions have not been exchanged with every in-sync neighbor.
    pub(super) exchange_incomplete_since: Mutex<Option<Duration>>,
    pub(super) unfinished_logouts: UnfinishedLogouts,
    pub(super) sparse_collections: SparseCollections,
}

impl SharedServerState {
    /// Returns the readiness verdict. The key service detects a clock jump before the next verdict does.
    pub(super) fn is_ready(&self) -> bool {
        self.key_service.is_ready() && self.verdicts.borrow().is_ready()
    }

    /// Fails if the node is not ready, unless it is drained and forwards the current command.
    /// The error is always `LOADING`, regardless of the cause, because
    /// clients and health checks recognize that error.
    pub(super) fn check_ready(&self) -> CommandResult<()> {
        let keys = &self.key_service;
        if self.is_ready() || (keys.is_forwarding_while_drained() && keys.check_ready().is_ok()) {
            return Ok(());
        }
        fail_with_reply(LOADING_ERROR)
    }

    /// Returns whether a connection must close instead of sending `reply`, because the command failed after
    /// the node stopped being ready. Clients handle that like a Redis shutdown and reconnect, whereas they
    /// would pass the error to the application.
    pub(super) fn must_disconnect_instead_of(&self, reply: &Reply) -> bool {
        let Reply::Error(error) = reply else { return false };
        let is_loading = error.starts_with("LOADING ");
        (is_loading && self.is_moving_clients.load(Ordering::Relaxed))
            || ((is_loading || error.starts_with("TRYAGAIN ")) && self.key_service.is_disconnecting_clients())
    }

    /// Counts an HTTP request that arrived on the Redis port, and logs a warning each time the total doubles.
    pub(super) fn report_rejected_http_request(&self, from: &str) {
        let total = self.rejected_http_request_count.fetch_add(1, Ordering::Relaxed) + 1;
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
    pub(super) fn report_rejected_connection(&self, user: &str) {
        let total = self.key_service.counters().redis().increment_rejected_connections();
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

/// The context in which a connection's commands run: the authenticated user, the selected database, and the
/// tracker of the connection's buffer memory.
#[derive(Clone)]
pub(super) struct ClientContext {
    pub(super) server_state: Arc<SharedServerState>,
    pub(super) caller: Caller,
    pub(super) selected_database: u32,
    pub(super) recently_read_keys: Arc<Mutex<RecentlyReadKeys>>,
    pub(super) buffer_memory_account: ConnectionMemoryAccount,
}

/// The version of each watched key at the time of `WATCH`, by key name.
pub(super) type WatchedKeyVersions = BTreeMap<Bytes, u64>;

impl ClientContext {
    pub(super) fn new(server_state: Arc<SharedServerState>, caller: Caller) -> Self {
        let buffer_memory_account =
            server_state.client_buffer_budget.register_connection(BUFFER_BYTES_EXEMPT_FROM_BUDGET);
        Self {
            server_state,
            caller,
            selected_database: 0,
            recently_read_keys: Arc::default(),
            buffer_memory_account,
        }
    }

    pub(super) fn user_name(&self) -> &str {
        self.caller.name().unwrap_or_default()
    }

    pub(super) fn with_database(&self, selected_database: u32) -> Self {
        Self { selected_database, ..self.clone() }
    }

    pub(super) fn namespace(&self) -> &str {
        self.server_state
            .namespace_by_database
            .get(self.selected_database as usize)
            .map_or("", String::as_str)
    }

    /// Checks that the client is authorized for `role` in the selected database, and is within its rate
    /// limit. Returns a permit to run one command. `audit_name` is the command's uppercase name, for the
    /// audit log.
    #[inline]
    pub(super) fn acquire_permit(
        &self,
        audit_name: &'static str,
        role: Role,
    ) -> CommandResult<RequestPermit<'_>> {
        self.acquire_permit_for(Method::new(audit_name, role), self.namespace())
    }

    /// Like [`Self::acquire_permit`], for any priority and any database's namespace.
    #[inline]
    pub(super) fn acquire_permit_for<'a>(
        &'a self,
        method: Method,
        namespace: &'a str,
    ) -> CommandResult<RequestPermit<'a>> {
        RequestPermit::for_method(&self.caller, method, namespace).map_err(|failure| {
            let may_write = matches!(method.role(), Role::App | Role::Admin);
            self.server_state.key_service.record_rejection(may_write, &failure);
            failure.into()
        })
    }

    #[inline]
    pub(super) fn new_write_planner(&self) -> WritePlanner<'_> {
        WritePlanner {
            key_rules: self.server_state.key_rules.load(),
            write_sampler: &self.server_state.write_sampler,
            recently_read_keys: &self.recently_read_keys,
            selected_database: self.selected_database,
            collects_keyspace_events: self.server_state.key_event_notifier.has_subscribers(),
            needs_transaction: false,
            commit_effects: CommitEffects::default(),
        }
    }

    pub(super) fn record_command_stats(&self, command: Command, reply: &Reply) {
        self.server_state
            .key_service
            .counters()
            .redis()
            .start_command_count_batch()
            .record_call(command.table_index, matches!(reply, Reply::Error(_)));
    }

    /// Applies the side effects of a committed transaction. It publishes `del` keyspace notifications and
    /// schedules `expired` notifications. It also counts the writes that were discarded because they would
    /// have brought back a logged-out session.
    #[inline]
    pub(super) fn apply_commit_effects(&self, effects: CommitEffects) {
        let shared = &self.server_state;
        for rule in effects.rules_that_discarded_writes {
            shared.write_after_logout_reporter.record_discarded_write(
                rule,
                shared.key_service.counters(),
                shared.env.clock.monotonic(),
            );
        }
        if effects.abandoned_expirations > 0 {
            *shared.abandoned_expirations.lock() += effects.abandoned_expirations;
        }
        for name in effects.deleted_keys {
            shared.key_event_notifier.emit_del_event(self.namespace(), self.selected_database, &name);
        }
        for name in effects.sparse_collections {
            shared.sparse_collections.add(self.selected_database, name);
        }
        for (name, at_ms) in effects.expiring_keys {
            shared.key_event_notifier.track_expiry(self.selected_database, name, at_ms);
        }
    }

    /// Calls the closure `run` in an atomic transaction on the keys in `names` and `watched`.
    ///
    /// If the transaction is retried, `run` is called again, and only the changes of its last call are
    /// committed. Nothing is written if `run` fails. If a watched key has changed, nothing is written and the
    /// result is `None`.
    pub(super) async fn run_transaction<T: Send>(
        &self,
        permit: &RequestPermit<'_>,
        names: impl IntoIterator<Item = Bytes>,
        mode: (RedisKeyAccessMode, Option<RedisSlowPathReason>),
        watched: &WatchedKeyVersions,
        run: impl FnMut(&mut Transaction<'_>) -> CommandResult<T> + Send,
    ) -> CommandResult<Option<T>> {
        let names: BTreeSet<Bytes> = names.into_iter().chain(watched.keys().cloned()).collect();
        let names = Vec::from_iter(names);
        let shared = &self.server_state;
        // `WATCH` makes a logout conditional.
        let logout =
            (permit.is_logout() && watched.is_empty()).then(|| (names.clone(), shared.env.clock.wall_ms()));
        let outcome = self.try_transaction(permit, names, mode, watched, run).await;
        outcome.map_err(|failure| match logout {
            Some((names, at_ms)) => {
                let rules = &shared.key_rules.load().prefixes;
                shared.unfinished_logouts.adopt(rules, self.selected_database, permit, &names, at_ms, failure)
            }
            None => failure,
        })?
    }

    /// Like [`Self::run_transaction`], but a failed logout does not continue. `names` must be distinct, and
    /// include the watched keys.
    pub(super) async fn try_transaction<T: Send>(
        &self,
        permit: &RequestPermit<'_>,
        names: Vec<Bytes>,
        (access, wait): (RedisKeyAccessMode, Option<RedisSlowPathReason>),
        watched: &WatchedKeyVersions,
        mut run: impl FnMut(&mut Transaction<'_>) -> CommandResult<T> + Send,
    ) -> Result<CommandResult<Option<T>>, Failure> {
        let mut result = Ok(None);
        let mut effects = CommitEffects::default();
        let mut charge = self.buffer_memory_account.track_memory(0);
        // Stop early if the connection was evicted for using too much memory, because nobody will read the
        // reply.
        let check_open = || {
            if self.buffer_memory_account.close_connection_token().is_cancelled() {
                fail_with_reply("OOM the connection exceeded its buffer limit")
            } else {
                Ok(())
            }
        };
        let mut indexed_logins = Vec::new();
        let mut drawn = None;
        let mut nonce = || {
            *drawn.get_or_insert_with(|| self.server_state.env.rng.with(|rng| rng.random_range(0..=u64::MAX)))
        };
        let decide = |keys: Vec<(&[u8], RedisKeyView<'_>)>, context: &KeyRequestContext<'_>| {
            let mut planner = self.new_write_planner();
            let mut decision = CommandHandlerOutcome::Commit(Vec::new());
            let has_changed = |(name, key_view): &(&[u8], RedisKeyView<'_>)| {
                watched.get(*name).is_some_and(|watched_version| {
                    *watched_version != key_view.version() && !sojourn_model::injected_bug!(WatchIsIgnored)
                })
            };
            result = match keys.iter().any(has_changed) {
                true => Ok(None),
                false => Transaction::from_key_views(keys, context, Shards::default()).and_then(
                    |mut transaction| {
                        check_open()?;
                        let outcome = run(&mut transaction)?;
                        charge.resize(transaction.total_input_and_reply_bytes());
                        // The charge above can exceed the buffer budget and evict this connection, so check again
                        // before the commit.
                        check_open()?;
                        decision = transaction.plan_writes_to_commit(&mut planner, &mut nonce)?;
                        indexed_logins = transaction.indexed_logins();
                        Ok(Some(outcome))
                    },
                ),
            };
            // Each run replaces the effects of the previous run, so a retried transaction applies them only
            // once.
            effects = planner.commit_effects;
            decision
        };
        let outcome =
            self.server_state.key_service.execute_transaction(permit, names, access, wait, decide).await;
        // Spring has already stored such a login, which would otherwise stay valid without a user.
        if outcome.as_ref().is_err_and(|failure| failure.reason() == Reason::TooManySessions) {
            let shared = &self.server_state;
            let now_ms = shared.env.clock.wall_ms();
            shared.unfinished_logouts.add_rejected_logins(
                self.selected_database,
                permit,
                &indexed_logins,
                now_ms,
            );
        }
        outcome?;
        self.apply_commit_effects(effects);
        Ok(result)
    }

    /// Reads the current version of each named key and its shards, for `WATCH`. After this method returns,
    /// no node in this region serves an older version of these keys.
    pub(super) async fn read_key_versions(
        &self,
        permit: &RequestPermit<'_>,
        names: BTreeSet<Bytes>,
    ) -> CommandResult<WatchedKeyVersions> {
        let mut versions = Ok(WatchedKeyVersions::new());
        let read = |keys: Vec<(&[u8], RedisKeyView<'_>)>, context: &KeyRequestContext<'_>| {
            let current = keys
                .iter()
                .map(|(name, key_view)| (Bytes::copy_from_slice(name), key_view.version()))
                .collect();
            match Transaction::from_key_views(keys, context, Shards::default())
                .and_then(Transaction::find_unloaded_shards)
            {
                Ok(names) if !names.is_empty() => return CommandHandlerOutcome::NeedsMoreKeys(names),
                result => versions = result.map(|_| current),
            }
            CommandHandlerOutcome::Commit(Vec::new())
        };
        // Use an empty write, because it waits until the versions that it read are acknowledged. After a
        // plain read, the next `GET` could still return an older value from another replica, and `EXEC` would
        // not detect that.
        let access =
            RedisKeyAccessMode { may_write: true, needs_cross_region_lookup: false, needs_locks: false };
        self.server_state
            .key_service
            .execute_transaction(permit, names.into_iter().collect(), access, None, read)
            .await?;
        versions
    }
}
