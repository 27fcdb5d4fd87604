//! Overloads the gRPC port through the client library.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use rand::Rng;
use rand::rngs::StdRng;
use sojourn_client::{Changes, Client, ClientConfig, Error, SessionId, TlsConfig};
use sojourn_toolkit::error::CliError;
use sojourn_toolkit::host;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::super::deployment::CONNECTION_COUNT;
use super::traffic::{InitialSessions, LOGOUTS_PER_S, Operation, SESSION_BYTES, Traffic};
use crate::bench_cluster::BenchCluster;
use crate::schedule::Schedule;
use crate::sessions::{self, BENCH_NAMESPACE, SessionAuthentication, SessionShape};
use crate::tally::{DROPPED_BY_CLIENT, NO_REPLY, NOT_SENT_IN_TIME, Tally};

const SESSION_SHAPE: SessionShape = SessionShape { attribute_count: 8, value_bytes: SESSION_BYTES / 8 };
/// The number of clients, which stand for application servers. One client limits its requests in flight, so
/// it could not overload a node.
const CLIENT_COUNT: usize = 16;
const CREATE_CONCURRENCY: usize = 256;
/// How long to wait for the last logouts.
const LOGOUT_DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The most requests that a late sender starts before it lets them run.
const SEND_BATCH_MAX: usize = 1_024;

/// Clients of the session API.
pub(super) struct GrpcTraffic {
    /// These clients do not retry, so each request reaches a node at most once.
    load_clients: Vec<Client>,
    logout_client: Client,
    active_ids: Arc<[SessionId]>,
    logged_out_ids: Vec<SessionId>,
}

impl GrpcTraffic {
    /// Connects the clients, and stores the initial sessions.
    pub(super) async fn prepare(cluster: &BenchCluster, sessions: InitialSessions) -> Result<Self, CliError> {
        let logout_client = cluster.connect_client(cluster.first_region()).await?;
        let create = async |count: u64| {
            let login = SessionAuthentication::Anonymous;
            sessions::create_sessions(
                &logout_client,
                SESSION_SHAPE,
                count as usize,
                CREATE_CONCURRENCY,
                login,
            )
            .await
        };
        let logged_out_ids = create(sessions.logged_out.end).await?.to_vec();
        create(sessions.active.start - sessions.logged_out.end).await?;
        let active_ids = create(sessions.active.end - sessions.active.start).await?;
        let state = cluster.state();
        let tls =
            TlsConfig::from_files(&state.ca_file, &state.cert_file, &state.key_file).map_err(Error::from)?;
        let addresses = state.nodes.iter().map(|node| node.address.clone());
        let config = ClientConfig::new(addresses, &state.cluster_id, tls).retries_max(0);
        let mut load_clients = Vec::new();
        for _ in 0..CLIENT_COUNT {
            load_clients.push(Client::connect(config.clone()).await?);
        }
        Ok(Self { load_clients, logout_client, active_ids, logged_out_ids })
    }

    fn random_request(&self, rng: &mut StdRng) -> impl Future<Output = Result<(), Error>> + use<> {
        let client = self.load_clients[rng.random_range(0..self.load_clients.len())].clone();
        let id = self.active_ids[rng.random_range(0..self.active_ids.len())].clone();
        let operation = Operation::from_draw(rng.random_range(0..100));
        let number = rng.random();
        async move {
            match operation {
                Operation::Read => client.get(BENCH_NAMESPACE, &id).await.map(drop),
                Operation::Update => {
                    let changes = Changes::new()
                        .set(SESSION_SHAPE.attribute_name(number), SESSION_SHAPE.attribute_value(number));
                    client.update(BENCH_NAMESPACE, &id, changes).await.map(drop)
                }
                Operation::Create => {
                    let changes = SESSION_SHAPE.changes_setting_all_attributes();
                    client.create(BENCH_NAMESPACE).changes(changes).await.map(drop)
                }
            }
        }
    }
}

impl Traffic for GrpcTraffic {
    async fn measure_goodput_per_s(&self, depth: usize, duration: Duration) -> Result<f64, CliError> {
        let end = host::now() + duration;
        let mut rng = host::new_rng();
        let mut in_flight = JoinSet::new();
        let mut success_count = 0_u64;
        while host::now() < end {
            while in_flight.len() < CONNECTION_COUNT * depth {
                in_flight.spawn(self.random_request(&mut rng));
            }
            success_count += u64::from(matches!(in_flight.join_next().await, Some(Ok(Ok(())))));
        }
        while in_flight.join_next().await.is_some() {}
        Ok(success_count as f64 / duration.as_secs_f64())
    }

    async fn offer(&self, requests_per_s: f64, duration: Duration) -> Result<Tally, CliError> {
        let mut rng = host::new_rng();
        let start = host::now();
        let schedule = Schedule::new(start, requests_per_s, duration);
        send_on_schedule(schedule, start + duration, std::iter::repeat_with(|| self.random_request(&mut rng)))
            .await
    }

    async fn log_out(&self, duration: Duration) -> Result<Tally, CliError> {
        let logouts = self.logged_out_ids.iter().cloned().map(|id| {
            let client = self.logout_client.clone();
            async move { client.revoke(BENCH_NAMESPACE, &id, "logout").await.map(drop) }
        });
        let start = host::now();
        let schedule = Schedule::new(start, LOGOUTS_PER_S.into(), duration);
        send_on_schedule(schedule, start + duration + LOGOUT_DRAIN_TIMEOUT, logouts).await
    }

    async fn count_ended_sessions(&self) -> Result<u64, CliError> {
        let reads =
            self.logged_out_ids.iter().map(|id| self.logout_client.get(BENCH_NAMESPACE, id).into_future());
        let mut ended_count = 0;
        for outcome in join_all(reads).await {
            match outcome {
                Ok(_) => {}
                Err(Error::Revoked(_)) => ended_count += 1,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(ended_count)
    }
}

/// Starts one of `requests` at each send time, and collects the responses until `deadline`.
async fn send_on_schedule(
    mut schedule: Schedule,
    deadline: Instant,
    mut requests: impl Iterator<Item = impl Future<Output = Result<(), Error>> + Send + 'static>,
) -> Result<Tally, CliError> {
    let mut tally = Tally::new()?;
    let mut in_flight = JoinSet::new();
    while host::now() < deadline && (schedule.remaining_count() > 0 || !in_flight.is_empty()) {
        let now = host::now();
        let due = std::iter::from_fn(|| schedule.take_due(now)).take(SEND_BATCH_MAX);
        for (_, request) in due.zip(&mut requests) {
            in_flight.spawn(async move { request.await.map(|()| now.elapsed()) });
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
        while let Some(joined) = in_flight.try_join_next() {
            match joined.map_err(|error| CliError::Other(format!("a request's task failed: {error}")))? {
                Ok(latency) => tally.record_success(Some(latency)),
                // Only a node gives a reason. Without one, the client did not send the request.
                Err(Error::Overloaded(details)) if details.reason.is_empty() => {
                    tally.record_failures(DROPPED_BY_CLIENT, 1);
                }
                Err(error) => tally.record_failures(error.reason(), 1),
            }
        }
    }
    tally.record_failures(NOT_SENT_IN_TIME, schedule.remaining_count());
    tally.record_failures(NO_REPLY, in_flight.len() as u64);
    Ok(tally)
}
