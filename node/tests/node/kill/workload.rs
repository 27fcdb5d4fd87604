//! Sends synced writes, and tracks which of them must survive a crash.

use std::collections::BTreeMap;

use sojourn_proto::session::v1 as pb;
use sojourn_proto::session::v1::session_service_client::SessionServiceClient;
use tokio::sync::watch;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::support::nodes::{WAIT_TIMEOUT, set_attribute_request, text_value};

/// The number of writes to one session before a writer creates the next session.
const WRITES_PER_SESSION: u64 = 12;

/// Whether a write is known to be on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteDurability {
    /// The write was sent but not acknowledged, so it may or may not survive.
    Unknown,
    /// The write was acknowledged as synced or observed after a restart, so it must survive.
    Durable,
}

/// A session created by a writer, with the writes that must survive a crash.
#[derive(Clone, Debug)]
pub(crate) struct TrackedSession {
    id: String,
    write_count: u64,
    /// The durability of each attribute write, by attribute name. Each attribute is written once, with a
    /// value derived from its name.
    attributes: BTreeMap<String, WriteDurability>,
    /// The number of increments of the counter `n`, as (known to be durable, sent).
    increment_counts: (i64, i64),
    revocation: Option<WriteDurability>,
}

/// Sends writes until a request fails, and returns the tracked sessions. `written` counts the acknowledged
/// writes.
pub(crate) async fn write_until_node_fails(
    mut client: SessionServiceClient<Channel>,
    mut sessions: Vec<TrackedSession>,
    written: watch::Sender<u64>,
) -> Vec<TrackedSession> {
    loop {
        let wants_new = sessions
            .last()
            .is_none_or(|last| last.revocation.is_some() || last.write_count >= WRITES_PER_SESSION);
        let next = async {
            match sessions.last_mut() {
                Some(last) if !wants_new => last.send_next_write(&mut client).await.map(|()| None),
                _ => TrackedSession::create(&mut client).await.map(Some),
            }
        };
        let done = tokio::time::timeout(WAIT_TIMEOUT, next)
            .await
            .expect("the request must complete within the timeout");
        match done {
            Ok(created) => sessions.extend(created),
            Err(_) => return sessions,
        }
        written.send_modify(|written| *written += 1);
    }
}

impl TrackedSession {
    async fn create(client: &mut SessionServiceClient<Channel>) -> Result<Self, Status> {
        let request = pb::CreateRequest {
            namespace: "shop".into(),
            options: synced_write_options(),
            ..Default::default()
        };
        let id = client.create(request).await?.into_inner().session_id;
        Ok(Self {
            id,
            write_count: 0,
            attributes: BTreeMap::new(),
            increment_counts: (0, 0),
            revocation: None,
        })
    }

    async fn send_next_write(&mut self, client: &mut SessionServiceClient<Channel>) -> Result<(), Status> {
        self.write_count += 1;
        // About half of the sessions end with a logout.
        if self.write_count == WRITES_PER_SESSION && self.id.as_bytes()[0].is_multiple_of(2) {
            self.revocation = Some(WriteDurability::Unknown);
            let namespace = "shop".into();
            let session_id = self.id.clone();
            let reason = "logout".into();
            client
                .revoke(pb::RevokeRequest {
                    namespace,
                    session_id,
                    reason,
                    options: synced_write_options(),
                    wait: None,
                })
                .await?;
            self.revocation = Some(WriteDurability::Durable);
            return Ok(());
        }
        let name = format!("w{}", self.write_count);
        let mut update = set_attribute_request(&self.id, &name, text_value(&expected_value(&name)));
        update.options = synced_write_options();
        update.changes.get_or_insert_default().add_counters.insert("n".into(), 1);
        self.attributes.insert(name.clone(), WriteDurability::Unknown);
        self.increment_counts.1 += 1;
        client.update(update).await?;
        self.attributes.insert(name, WriteDurability::Durable);
        self.increment_counts.0 += 1;
        Ok(())
    }

    /// Checks a node's read result against the tracked writes, and describes any mismatch in the error.
    /// Unacknowledged writes that are present count as durable from now on.
    pub(crate) fn verify(&mut self, found: &Result<pb::Session, Status>) -> Result<(), String> {
        let found = match found {
            Ok(found) => found,
            Err(status) if is_revoked(status) => {
                let was_sent = self.revocation.replace(WriteDurability::Durable).is_some();
                return if was_sent { Ok(()) } else { Err("nobody revoked it".into()) };
            }
            Err(status) => return Err(format!("{}: {}", status.code(), status.message())),
        };
        if self.revocation == Some(WriteDurability::Durable) {
            return Err("its revocation is lost".into());
        }
        for (name, durability) in &mut self.attributes {
            match found.attributes.get(name) {
                Some(value) if *value == text_value(&expected_value(name)) => {
                    *durability = WriteDurability::Durable
                }
                Some(_) => return Err(format!("attribute {name} is not what was written")),
                None if *durability == WriteDurability::Durable => {
                    return Err(format!("attribute {name} is lost"));
                }
                None => {}
            }
        }
        let counter = found.counters.get("n").copied().unwrap_or(0);
        let (durable, sent) = self.increment_counts;
        // Each write sets one attribute and increments the counter atomically, so the two counts must match.
        if counter != i64::try_from(found.attributes.len()).unwrap() || !(durable..=sent).contains(&counter) {
            return Err(format!("counter is {counter}; {durable} are kept of {sent} sent"));
        }
        self.increment_counts.0 = counter;
        Ok(())
    }

    /// Returns the number of writes known to be durable, including the session's creation.
    pub(crate) fn durable_write_count(&self) -> u64 {
        let attribute_writes =
            self.attributes.values().filter(|fate| **fate == WriteDurability::Durable).count() as u64;
        1 + attribute_writes + u64::from(self.revocation == Some(WriteDurability::Durable))
    }

    /// Returns the session ID, for reading the session back from a node.
    pub(crate) fn id(&self) -> &str {
        &self.id
    }
}

fn synced_write_options() -> Option<pb::WriteOptions> {
    Some(pb::WriteOptions { durability: pb::Durability::Synced.into(), ..Default::default() })
}

/// Returns the value written to the attribute `name`. Some values are long, so that their records span
/// several chunks on disk.
fn expected_value(name: &str) -> String {
    let times = if name.ends_with('3') { 600 } else { 8 };
    format!("{name}:").repeat(times)
}

fn is_revoked(status: &Status) -> bool {
    status.code() == Code::FailedPrecondition
}
