//! A site's requests during the weeks that pass before a workload, and what it expects to read on each day.
//!
//! Every lifetime either ends before the next day or outlasts the run, so each expectation is exact.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use sojourn_client::{Auth, Changes, Client, Error, SessionId};
use sojourn_node::env::{Rng, SeedableRng, StdRng};
use sojourn_proto::export::v1::ExportChunk;

use super::redis::{RedisConnection, express_session_key};
use super::{ClientContext, RETRY_INTERVAL};
use crate::full_level::blackboard::{Day, DayKind};
use crate::internal::record::{NodeState, RedisReply, RunEvent};

const USERS_NAMESPACE: &str = "weeks";
const REDIS_NAMESPACE: &str = "redis";
/// Everything in these namespaces expires on the first day.
const VISITORS_NAMESPACE: &str = "weeks-visitors";
const VISITORS_DATABASE: &str = "5";
const USERS: [&str; 3] = ["ada", "bob", "eve"];
const SHORT_S: u64 = 3_600;
const LONG_S: u64 = 80 * 24 * 3_600;
const REPLICATION_WAIT: Duration = Duration::from_secs(2);
const ANONYMOUS: &str = r#"{"cookie":{"originalMaxAge":null}}"#;

/// The violated guarantee, and a description.
type Violation = (&'static str, String);

struct Login {
    id: SessionId,
    user: &'static str,
    device: String,
    is_live: bool,
}

struct Site {
    context: ClientContext,
    clients_by_region: Vec<Client>,
    rng: StdRng,
    /// What each Redis key must contain on the next day.
    keys: BTreeMap<String, Option<String>>,
    logins: Vec<Login>,
    backups: Vec<Vec<(&'static str, ExportChunk)>>,
}

pub(super) async fn run_site(context: ClientContext) {
    let mut clients_by_region = Vec::new();
    for region_index in 0..context.plan.shape.regions.len() {
        let context = ClientContext { region_index, ..context.clone() };
        clients_by_region.push(context.connect_client(4, 0x3ee5 + region_index as u64).await);
    }
    let mut days = context.shared_state.day.subscribe();
    let rng = StdRng::seed_from_u64(!context.plan.seed);
    let mut site = Site {
        context,
        clients_by_region,
        rng,
        keys: BTreeMap::new(),
        logins: Vec::new(),
        backups: Vec::new(),
    };
    while let Ok(Some(day)) = days.wait_for(Option::is_some).await.map(|day| *day) {
        if let Err((invariant, detail)) = site.pass_day(day).await {
            let detail = format!("on day {}, {detail}", day.number);
            site.context.recorder.record(RunEvent::ViolationDetected { invariant, detail });
        }
        site.context.shared_state.day.send_replace(None);
    }
}

fn unavailable(error: impl std::fmt::Display) -> Violation {
    ("I17", format!("a request failed: {error}"))
}

fn session_of(user: &str, day: Day) -> String {
    format!(r#"{{"cookie":{{"originalMaxAge":null}},"user":"{user}","day":{}}}"#, day.number)
}

impl Site {
    async fn pass_day(&mut self, day: Day) -> Result<(), Violation> {
        if day.kind == DayKind::Partitioned {
            return self.rename_during_logout().await;
        }
        self.check_keys().await?;
        self.check_logins().await?;
        match day.kind {
            DayKind::Connected => {}
            DayKind::Last => return self.check_collection().await,
            _ => return self.restore(0).await,
        }
        if day.number == 0 {
            self.add_visitors().await?;
        }
        self.end_some().await?;
        tokio::time::sleep(REPLICATION_WAIT).await;
        self.write_keys(day).await?;
        self.log_in(day).await?;
        tokio::time::sleep(REPLICATION_WAIT).await;
        self.back_up().await?;
        let backup = self.rng.random_range(0..self.backups.len());
        self.restore(backup).await
    }

    async fn add_visitors(&mut self) -> Result<(), Violation> {
        let mut connection = self.connect(None).await?;
        execute(&mut connection, &format!("SELECT {VISITORS_DATABASE}")).await?;
        for number in 0..8 {
            let key = express_session_key(&format!("visitor-{number}"));
            execute(&mut connection, &format!("SET {key} '{ANONYMOUS}' EX {SHORT_S}")).await?;
            self.create(
                VISITORS_NAMESPACE,
                Changes::new().auth(Auth::new(format!("guest-{number}"))),
                SHORT_S,
            )
            .await?;
        }
        Ok(())
    }

    async fn write_keys(&mut self, day: Day) -> Result<(), Violation> {
        let mut connection = self.connect(None).await?;
        // These names are used again before and after their records are collected.
        let reused = format!("visit:{}", self.rng.random_range(0..3));
        execute(&mut connection, &format!("SET {reused} {} EX {SHORT_S}", day.number)).await?;
        tokio::time::sleep(REPLICATION_WAIT).await;
        self.keys.insert(reused.clone(), Some(day.number.to_string()));
        self.check_key(&reused).await?;
        self.keys.insert(reused, None);
        for kind in ["logout", "shortened", "renamed"] {
            let key = express_session_key(&format!("{kind}-{}", day.number));
            let value = session_of(&format!("{kind}-user"), day);
            execute(&mut connection, &format!("SET {key} '{value}' EX {LONG_S}")).await?;
            self.keys.insert(key, Some(value));
        }
        Ok(())
    }

    async fn log_in(&mut self, day: Day) -> Result<(), Violation> {
        for number in 0..5 {
            let user = USERS[self.rng.random_range(0..USERS.len())];
            let device = format!("device-{}-{number}", day.number);
            let is_live = number > 0;
            let changes = Changes::new().auth(Auth::new(user)).device(&device);
            let id = self.create(USERS_NAMESPACE, changes, if is_live { LONG_S } else { SHORT_S }).await?;
            self.logins.push(Login { id, user, device, is_live });
        }
        Ok(())
    }

    /// Ends sessions in ways that the backups of earlier days know nothing about.
    async fn end_some(&mut self) -> Result<(), Violation> {
        let mut connection = self.connect(None).await?;
        for key in self.live_keys_of("logout-user") {
            execute(&mut connection, &format!("DEL {key}")).await?;
            self.keys.insert(key, None);
        }
        for key in self.live_keys_of("shortened-user") {
            execute(&mut connection, &format!("EXPIRE {key} 60")).await?;
            self.keys.insert(key, None);
        }
        let client = self.random_client();
        let user = USERS[self.rng.random_range(0..USERS.len())];
        let action = self.rng.random_range(0..4);
        let mut logins = self.logins.iter_mut().filter(|login| login.is_live && login.user == user);
        match action {
            0 => drop(client.end_all_sessions(USERS_NAMESPACE, user).await.map_err(unavailable)?),
            1 => drop(client.erase_principal(USERS_NAMESPACE, user).await.map_err(unavailable)?),
            _ => {
                let Some(login) = logins.next() else { return Ok(()) };
                login.is_live = false;
                return client
                    .revoke(USERS_NAMESPACE, &login.id, "logout")
                    .await
                    .map(drop)
                    .map_err(unavailable);
            }
        }
        logins.for_each(|login| login.is_live = false);
        Ok(())
    }

    /// One region logs a session out while the other gives it a new name.
    async fn rename_during_logout(&mut self) -> Result<(), Violation> {
        for key in self.live_keys_of("renamed-user") {
            let region = self.rng.random_range(0..2);
            let new_key = express_session_key(&key);
            execute(&mut self.connect(Some(region)).await?, &format!("DEL {key}")).await?;
            execute(&mut self.connect(Some(1 - region)).await?, &format!("RENAME {key} {new_key}")).await?;
            self.keys.extend([(key, None), (new_key, None)]);
        }
        Ok(())
    }

    async fn back_up(&mut self) -> Result<(), Violation> {
        let client = self.random_client();
        let mut backup = Vec::new();
        for namespace in [USERS_NAMESPACE, REDIS_NAMESPACE] {
            let mut export = client.export(namespace).with_tombstones();
            while let Some(chunk) = export.next().await.map_err(unavailable)? {
                backup.push((namespace, chunk));
            }
        }
        self.backups.push(backup);
        Ok(())
    }

    async fn restore(&mut self, backup: usize) -> Result<(), Violation> {
        let client = self.random_client();
        for (namespace, chunk) in &self.backups[backup] {
            client.import(namespace, chunk.clone()).await.map_err(unavailable)?;
        }
        Ok(())
    }

    async fn check_keys(&mut self) -> Result<(), Violation> {
        for key in self.keys.keys().cloned().collect::<Vec<_>>() {
            self.check_key(&key).await?;
        }
        Ok(())
    }

    async fn check_key(&mut self, key: &str) -> Result<(), Violation> {
        let reply = execute(&mut self.connect(None).await?, &format!("GET {key}")).await?;
        match &self.keys[key] {
            None if reply != RedisReply::Nil => {
                Err(("G2", format!("{key} has ended, but contains {reply:?}")))
            }
            Some(value) if reply != RedisReply::Text(value.clone()) => {
                Err(("G6", format!("{key} contains {reply:?} instead of {value}")))
            }
            _ => Ok(()),
        }
    }

    async fn check_logins(&mut self) -> Result<(), Violation> {
        for user in USERS {
            let client = self.random_client();
            let listed = client.list_sessions(USERS_NAMESPACE, user).await.map_err(unavailable)?;
            let listed: BTreeSet<&str> = listed.iter().map(|it| it.device.as_str()).collect();
            let logins = self.logins.iter().filter(|login| login.user == user);
            for Login { id, device, is_live, .. } in logins.clone() {
                match (client.get(USERS_NAMESPACE, id).await, is_live) {
                    (Ok(_), true) | (Err(Error::NotFound | Error::Revoked(_) | Error::NotYet(_)), false) => {}
                    (Ok(_), false) => return Err(("G2", format!("the session of {device} has come back"))),
                    (Err(error), _) => {
                        return Err(("G4", format!("the session of {device} failed: {error}")));
                    }
                }
            }
            let live: BTreeSet<&str> = logins.filter(|it| it.is_live).map(|it| it.device.as_str()).collect();
            if listed != live {
                return Err(("G12", format!("the list of {user} has {listed:?} instead of {live:?}")));
            }
        }
        Ok(())
    }

    async fn check_collection(&mut self) -> Result<(), Violation> {
        let counts = self.random_client().namespaces_with_tombstones().await.map_err(unavailable)?;
        for namespace in [VISITORS_NAMESPACE, &format!("{REDIS_NAMESPACE}.{VISITORS_DATABASE}")] {
            if counts.contains_key(namespace) {
                return Err(("G8", format!("{namespace} still has the records of expired sessions")));
            }
        }
        Ok(())
    }

    fn live_keys_of(&self, user: &str) -> Vec<String> {
        let keys = self.keys.iter().filter(|(_, value)| value.as_ref().is_some_and(|it| it.contains(user)));
        keys.map(|(key, _)| key.clone()).collect()
    }

    async fn create(
        &mut self,
        namespace: &str,
        changes: Changes,
        idle_s: u64,
    ) -> Result<SessionId, Violation> {
        let client = self.random_client();
        let create =
            client.create(namespace).idle_timeout_ms(idle_s * 1_000).absolute_timeout_ms(LONG_S * 1_000);
        Ok(create.changes(changes).await.map_err(unavailable)?.id)
    }

    /// Returns the client of a region that has a running node.
    fn random_client(&mut self) -> Client {
        let nodes = self.context.nodes.lock();
        let regions: BTreeSet<_> =
            nodes.iter().filter(|it| it.is_running()).map(|it| it.region_index).collect();
        let region = regions.iter().nth(self.rng.random_range(0..regions.len().max(1)));
        self.clients_by_region[region.copied().unwrap_or(0)].clone()
    }

    /// Connects to a random ready node, in any region unless one is given.
    async fn connect(&mut self, region: Option<usize>) -> Result<RedisConnection, Violation> {
        for _ in 0..20 {
            let mut nodes = self.context.nodes.lock().clone();
            nodes.retain(|it| {
                it.state() == NodeState::Up && region.is_none_or(|index| index == it.region_index)
            });
            if let Some(node) = nodes.get(self.rng.random_range(0..nodes.len().max(1)))
                && let Some(connection) = RedisConnection::open(&self.context, node).await
            {
                return Ok(connection);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Err(unavailable("no node accepts Redis connections"))
    }
}

async fn execute(connection: &mut RedisConnection, command: &str) -> Result<RedisReply, Violation> {
    connection.execute(command).await.ok_or_else(|| unavailable(command))
}
