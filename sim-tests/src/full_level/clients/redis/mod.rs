//! The Redis clients of a region. They run the plan's Redis tasks, and record every request and reply.

mod commands;
mod connection;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use sojourn_proto::directory::v1::Policy;
use sojourn_proto::session::v1::Durability;
use tokio::task::JoinSet;

pub(super) use self::commands::express_session_key;
pub(super) use self::connection::RedisConnection;
use super::{ClientContext, RETRY_INTERVAL};
use crate::full_level::blackboard::{AbsenceStage, SimulationPhase};
use crate::full_level::node::SimNode;
use crate::internal::plan::redis::{
    KeyKind, RedisClientTask, ScheduledRedisTask, WorkloadCommand, WorkloadKey,
};
use crate::internal::plan::{FaultClass, generate_redis_tasks};
use crate::internal::record::{NodeState, RedisReply, RedisRequest, RunEvent};

const LOCK_TTL_MS: u64 = 2_500;
const POLLS_PER_TASK: u8 = 24;
/// Lets a write reach every disk of a healthy cluster.
const REPLICATION_WAIT: Duration = Duration::from_secs(1);
const KEYS_DELETED_DURING_ABSENCE: u64 = 4;
/// The maximum number of reads per pipeline when all keys are read at the end of the run.
const END_OF_RUN_READS_PER_PIPELINE_MAX: usize = 32;

/// Runs the region's Redis workload. At the end of the run, reads every key so that the regions' values can
/// be compared.
pub(super) async fn run_redis_clients(context: ClientContext) {
    let (final_steps, steps): (Vec<_>, Vec<_>) = generate_redis_tasks(&context.plan)
        .into_iter()
        .partition(|step| matches!(step.task, RedisClientTask::AfterFinalReads(_)));
    if context.region_index == 0 {
        create_synced_database(&context).await;
    }
    let mut keys: BTreeSet<WorkloadKey> =
        steps.iter().flat_map(|step| keys_used_by_task(&step.task)).collect();
    let pool = ConnectionPool { context: context.clone(), idle_connections: Arc::default() };
    if context.plan.fault_classes().any(|class| class == FaultClass::LongAbsence) {
        keys.extend(pool.delete_keys_during_absence().await);
    }
    let mut tasks = JoinSet::new();
    if let SimulationPhase::FaultInjection { started_at_us } =
        context.shared_state.wait_for_phase(|stage| *stage > SimulationPhase::Startup).await
    {
        for step in steps.into_iter().filter(|step| step.region_index == context.region_index) {
            let wait_us = (started_at_us + step.at_ms * 1_000).saturating_sub(context.recorder.now_us());
            tokio::time::sleep(Duration::from_micros(wait_us)).await;
            tasks.spawn(pool.clone().run_task(step));
        }
    }
    tasks.join_all().await;
    context.shared_state.progress.lock().regions_done_with_redis_workload += 1;

    context.shared_state.wait_for_phase(|stage| *stage >= SimulationPhase::ReplicaComparison).await;
    let reads: Vec<_> = keys.into_iter().map(|key| (key, WorkloadCommand::Read)).collect();
    for (node_selector, reads) in reads.chunks(END_OF_RUN_READS_PER_PIPELINE_MAX).enumerate() {
        while pool.run_pipeline(node_selector, reads).await.is_none() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
    for step in final_steps.into_iter().filter(|step| step.region_index == context.region_index) {
        let other_regions = context.plan.shape.regions.len() - 1;
        while context.shared_state.progress.lock().regions_done_with_final_redis_reads < other_regions {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        pool.clone().run_task(step).await;
    }
    context.shared_state.progress.lock().regions_done_with_final_redis_reads += 1;
}

async fn create_synced_database(context: &ClientContext) {
    let client = context.connect_client(0, 0x5c).await;
    let namespace = format!("redis.{}", commands::SYNCED_DATABASE);
    let policy = Policy { durability: Some(Durability::Synced.into()), ..Policy::default() };
    while client.set_policy(&namespace, "", policy).await.is_err() {
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    tokio::time::sleep(REPLICATION_WAIT).await;
    context.shared_state.progress.lock().has_synced_redis_database = true;
}

fn keys_used_by_task(task: &RedisClientTask) -> Vec<WorkloadKey> {
    match task {
        RedisClientTask::Pipeline(commands) | RedisClientTask::AfterFinalReads(commands) => {
            commands.iter().map(|(key, _)| *key).collect()
        }
        RedisClientTask::HoldLock(key, _)
        | RedisClientTask::SetTwoKeysWithWatch(key)
        | RedisClientTask::PollTwoKeys(key)
        | RedisClientTask::WebRequest(key, _) => vec![*key],
    }
}

#[derive(Clone)]
struct ConnectionPool {
    context: ClientContext,
    idle_connections: Arc<Mutex<Vec<PooledConnection>>>,
}

struct PooledConnection {
    connection: RedisConnection,
    id: usize,
    node: Arc<SimNode>,
    /// How many times the node had become ready when this connection was opened.
    node_ready_count: u32,
    /// How many times the node had been started when this connection was opened. A higher count means that
    /// the node has restarted, and the connection is dead.
    node_start_count: u32,
    /// Selects the Redis commands with which the current task sends its planned ones.
    variant: u64,
}

impl PooledConnection {
    /// Keeps the connection unused. Returns `None` if the node has closed it and has since become ready again. The next
    /// command's failure would otherwise count against a node that is healthy by now.
    async fn hold(&mut self, duration_ms: u64) -> Option<()> {
        tokio::time::sleep(Duration::from_millis(duration_ms)).await;
        let has_recovered = self.node.ready_count() != self.node_ready_count;
        (!(has_recovered && self.connection.is_closed())).then_some(())
    }
}

impl ConnectionPool {
    /// Creates keys without a TTL before a node's long absence, and deletes them once it is off. Returns the keys.
    async fn delete_keys_during_absence(&self) -> Vec<WorkloadKey> {
        let sole_writer_region = Some(self.context.region_index);
        // The workload numbers its keys from 0.
        let key = |index| WorkloadKey {
            kind: KeyKind::Text,
            sole_writer_region,
            number_within_kind: u64::MAX - index,
        };
        let keys: Vec<_> = (0..KEYS_DELETED_DURING_ABSENCE).map(key).collect();
        let mut stages = self.context.shared_state.absence_stage.subscribe();
        for (stage, command) in [
            (AbsenceStage::CreateKeys, WorkloadCommand::Set(None)),
            (AbsenceStage::DeleteKeys, WorkloadCommand::Delete),
        ] {
            // The wait cannot fail, because the shared state owns the sender.
            let _ = stages.wait_for(|current| *current >= stage).await;
            let commands: Vec<_> = keys.iter().map(|key| (*key, command)).collect();
            self.run_pipeline(0, &commands).await;
        }
        keys
    }

    /// Runs one Redis client task, such as a pipeline or taking a lock, on a pooled connection. If a command
    /// fails, closes the connection, skips the rest of the task and returns `None`.
    async fn run_task(self, step: ScheduledRedisTask) -> Option<()> {
        let mut pooled = self.acquire_connection(step.target_node_index).await?;
        pooled.variant = step.at_ms;
        match step.task {
            RedisClientTask::Pipeline(commands) | RedisClientTask::AfterFinalReads(commands) => {
                self.send_pipeline(&mut pooled, &commands).await?;
            }
            RedisClientTask::PollTwoKeys(key) => {
                for poll in 0..POLLS_PER_TASK {
                    self.send_pipeline(&mut pooled, &[(key, WorkloadCommand::ReadOneOfTwoKeys(poll % 2))])
                        .await?;
                }
            }
            RedisClientTask::HoldLock(key, hold_ms) => {
                let acquire = WorkloadCommand::SetIfAbsent(Some(LOCK_TTL_MS));
                let (id, reply) = self.send_pipeline(&mut pooled, &[(key, acquire)]).await?;
                if reply != RedisReply::Nil {
                    pooled.hold(hold_ms).await?;
                    self.send_pipeline(&mut pooled, &[(key, WorkloadCommand::ReleaseLock(id))]).await?;
                }
            }
            RedisClientTask::SetTwoKeysWithWatch(key) => {
                let (id, _) =
                    self.send_pipeline(&mut pooled, &[(key, WorkloadCommand::WatchAndReadTwoKeys)]).await?;
                self.send_pipeline(&mut pooled, &[(key, WorkloadCommand::CommitTwoWatchedKeys(id))]).await?;
            }
            RedisClientTask::WebRequest(key, save_ms) => {
                self.send_pipeline(&mut pooled, &[(key, WorkloadCommand::Read)]).await?;
                pooled.hold(save_ms).await?;
                self.send_pipeline(&mut pooled, &[(key, WorkloadCommand::Set(None))]).await?;
            }
        }
        self.idle_connections.lock().push(pooled);
        Some(())
    }

    async fn run_pipeline(
        &self,
        node_selector: usize,
        commands: &[(WorkloadKey, WorkloadCommand)],
    ) -> Option<()> {
        let mut pooled = self.acquire_connection(node_selector).await?;
        pooled.variant = 0;
        self.send_pipeline(&mut pooled, commands).await?;
        self.idle_connections.lock().push(pooled);
        Some(())
    }

    /// Returns a connection to a running cluster member in this region, reusing an idle connection if
    /// possible. `choice` is an index into the list of those members, modulo its length. The member does not
    /// have to be ready.
    async fn acquire_connection(&self, choice: usize) -> Option<PooledConnection> {
        let context = &self.context;
        let non_members = context.shared_state.progress.lock().non_member_nodes.clone();
        let is_eligible = |node: &&Arc<SimNode>| {
            node.region_index == context.region_index
                && node.is_running()
                && node.state() != NodeState::Removed
                && !non_members.contains(&node.id)
        };
        let nodes: Vec<_> = context.nodes.lock().iter().filter(is_eligible).cloned().collect();
        let node = nodes.get(choice.checked_rem(nodes.len())?)?;
        let start_count = node.process_start_count();
        {
            let mut idle = self.idle_connections.lock();
            idle.retain_mut(|pooled| {
                pooled.node.id != node.id
                    || pooled.node_start_count == start_count && !pooled.connection.is_closed()
            });
            if let Some(index) = idle.iter().position(|pooled| pooled.node.id == node.id) {
                return Some(idle.remove(index));
            }
        }
        let asked_at_us = context.recorder.now_us();
        let node_ready_count = node.ready_count();
        let Some(connection) = RedisConnection::open(context, node).await else {
            let failure = "did not accept a Redis connection".to_owned();
            context.recorder.record(RunEvent::NodeFailedToServe { node: node.id, asked_at_us, failure });
            return None;
        };
        let mut state = context.shared_state.progress.lock();
        state.redis_connection_count += 1;
        Some(PooledConnection {
            connection,
            id: state.redis_connection_count,
            node: node.clone(),
            node_ready_count,
            node_start_count: start_count,
            variant: 0,
        })
    }

    /// Sends `commands` as one pipeline, and records each request and reply. Returns the request ID and the
    /// reply of the last command, or `None` if any command failed.
    async fn send_pipeline(
        &self,
        pooled: &mut PooledConnection,
        commands: &[(WorkloadKey, WorkloadCommand)],
    ) -> Option<(usize, RedisReply)> {
        let context = &self.context;
        let first_id = {
            let mut state = context.shared_state.progress.lock();
            state.redis_request_count += commands.len();
            state.redis_request_count - commands.len()
        };
        let mut text = String::new();
        let mut formatted = Vec::new();
        for (id, &(key, command)) in (first_id..).zip(commands) {
            let lines = commands::format_command(id, key, command, pooled.variant);
            text.extend(lines.lines.iter().flat_map(|line| [line.as_str(), "\r\n"]));
            formatted.push(lines);
            context.recorder.record(RunEvent::RedisRequestSent(RedisRequest {
                id,
                pipeline_first_request_id: first_id,
                connection_id: pooled.id,
                region_index: context.region_index,
                node: pooled.node.id,
                key,
                command,
            }));
        }
        let mut io_error = pooled.connection.send_lines(&text).await.err();
        let mut last = None;
        let mut has_failed = false;
        for (id, lines) in (first_id..).zip(formatted) {
            let mut replies = Vec::new();
            while replies.len() < lines.lines.len() && io_error.is_none() {
                match pooled.connection.read_reply_with_timeout().await {
                    Ok(reply) => replies.push(reply),
                    Err(error) => io_error = Some(error),
                }
            }
            let reply = match &io_error {
                Some(error) => RedisReply::ErrorOrNoReply(format!("no reply: {}", error.kind())),
                None => lines.result(replies),
            };
            has_failed |= matches!(reply, RedisReply::ErrorOrNoReply(_));
            context.recorder.record(RunEvent::RedisRequestCompleted { id, reply: reply.clone() });
            last = Some((id, reply));
        }
        last.filter(|_| !has_failed)
    }
}
