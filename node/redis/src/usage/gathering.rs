//! Adds up the usage of all nodes for `INFO usage`, and describes the rules for `INFO key_rules`.
//!
//! The node broadcasts a request, and each peer broadcasts its usage on the request's channel.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sojourn_base::env::Rng;
use sojourn_replication::PubSubBroadcast;
use sojourn_service::access::Role;
use tokio::sync::mpsc;

use super::assessment::assess;
use super::observed::{Source, Usage};
use crate::client::{ClientContext, SharedServerState};
use crate::error::{CommandResult, fail_with_reply};
use crate::rules::families::{Family, FamilyCounts, add_counts};

/// The namespaces of the messages. They are not valid namespaces, so no client can publish one.
const REQUEST_TOPIC: &str = "sojourn:usage-request";
const RESPONSE_TOPIC: &str = "sojourn:usage-response";
/// Older releases would deliver the messages to their pattern subscribers.
const DATA_FORMAT_MIN: u32 = 13;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// Limits the traffic that clients can cause between the nodes.
const REQUEST_INTERVAL_MIN: Duration = Duration::from_millis(500);

/// A peer's response.
#[derive(Serialize, Deserialize)]
struct NodeUsage {
    replica: u32,
    families: Vec<(Family, FamilyCounts)>,
    dropped_key_count: u64,
    commands: BTreeMap<String, u64>,
}

impl SharedServerState {
    fn local_usage(&self) -> Usage {
        self.write_sampler.usage(
            &self.key_rules,
            self.key_service.counters().redis(),
            self.env.clock.monotonic(),
        )
    }

    fn broadcast_usage_message(&self, topic: &str, channel: Bytes, message: Bytes) {
        let broadcast = PubSubBroadcast::Message { namespace: topic.to_owned(), channel, message };
        self.key_service.replication().broadcast(broadcast);
    }

    /// Handles `broadcast` if it is a request for usage or a response, and returns whether it was.
    pub(crate) fn handle_usage_broadcast(&self, broadcast: &PubSubBroadcast) -> bool {
        let PubSubBroadcast::Message { namespace, channel, message } = broadcast else { return false };
        match namespace.as_str() {
            REQUEST_TOPIC => self.respond_with_usage(channel),
            RESPONSE_TOPIC => {
                if let Some((_, responses)) =
                    self.usage_gathering.pending.lock().as_ref().filter(|it| it.0 == channel)
                {
                    // A failure means that the request has ended.
                    let _ = responses.try_send(message.clone());
                }
            }
            _ => return false,
        }
        true
    }

    fn respond_with_usage(&self, channel: &Bytes) {
        let Some(replica) = self.verdicts.borrow().region.local_replica else { return };
        let Usage { families, commands } = self.local_usage();
        let usage = NodeUsage {
            replica: replica.0.into(),
            families: families.entries().map(|(family, counts)| (family.clone(), counts.clone())).collect(),
            dropped_key_count: families.dropped_key_count,
            commands,
        };
        if let Ok(message) = serde_json::to_vec(&usage) {
            self.broadcast_usage_message(RESPONSE_TOPIC, channel.clone(), message.into());
        }
    }

    /// Adds the peers' usage to `total`, and returns how many peers did not respond.
    async fn add_usage_of_peers(&self, total: &mut Usage) -> usize {
        let peers = self.key_service.replication().peer_states();
        let mut awaited: BTreeSet<u32> =
            peers.iter().filter(|it| it.connected).map(|it| it.replica.0.into()).collect();
        let disconnected_count = peers.len() - awaited.len();
        if awaited.is_empty() || !self.key_service.replication().peers_support_data_format(DATA_FORMAT_MIN) {
            return peers.len();
        }
        let mut next_request_at = self.usage_gathering.next_request_at.lock().await;
        tokio::time::sleep(next_request_at.saturating_sub(self.env.clock.monotonic())).await;
        *next_request_at = self.env.clock.monotonic() + REQUEST_INTERVAL_MIN;
        let channel = Bytes::from(self.env.rng.with(|rng| rng.random_range(0..=u64::MAX)).to_string());
        let (sender, mut responses) = mpsc::channel(peers.len());
        *self.usage_gathering.pending.lock() = Some((channel.clone(), sender));
        self.broadcast_usage_message(REQUEST_TOPIC, channel, Bytes::new());
        let receive_all = async {
            while !awaited.is_empty()
                && let Some(message) = responses.recv().await
            {
                if let Ok(usage) = serde_json::from_slice::<NodeUsage>(&message)
                    && awaited.remove(&usage.replica)
                {
                    usage
                        .families
                        .into_iter()
                        .for_each(|(family, counts)| total.families.add(family, &counts));
                    total.families.dropped_key_count += usage.dropped_key_count;
                    add_counts(&mut total.commands, &usage.commands);
                }
            }
        };
        // The peers that remain in `awaited` are reported.
        let _ = tokio::time::timeout(RESPONSE_TIMEOUT, receive_all).await;
        disconnected_count + awaited.len()
    }
}

impl ClientContext {
    /// Builds the `Usage` section of `INFO`, which covers the databases in which the client has a role.
    pub(crate) async fn build_usage_section(&self) -> CommandResult<String> {
        let _permit = self.acquire_permit("INFO", Role::Read)?;
        let shared = &self.server_state;
        let mut usage = shared.local_usage();
        let missing_node_count = shared.add_usage_of_peers(&mut usage).await;
        let is_visible = |database: u32| {
            shared
                .namespace_by_database
                .get(database as usize)
                .is_some_and(|name| self.caller.can_see_namespace(name))
        };
        let hides_keys = usage.families.remove_databases(|database| !is_visible(database));
        let mut report = assess(&usage, Source::Sojourn).report;
        if hides_keys {
            report.not_examined.push("The databases in which this user has no role.".to_owned());
        }
        if missing_node_count > 0 {
            report.add_failure(format!(
                "The traffic of other nodes ({missing_node_count}) that are unreachable, have no Redis port or are being \
                 upgraded. `sojourn doctor` asks each node."
            ));
        }
        format_json_section("Usage", "usage", &report)
    }

    /// Builds the `Key_rules` section of `INFO`.
    pub(crate) fn build_key_rules_section(&self) -> CommandResult<String> {
        let _permit = self.acquire_permit("INFO", Role::Read)?;
        format_json_section("Key_rules", "key_rules", &self.server_state.key_rules.load().source)
    }
}

fn format_json_section(title: &str, field: &str, value: &impl Serialize) -> CommandResult<String> {
    match serde_json::to_string(value) {
        Ok(json) => Ok(format!("# {title}\r\n{field}:{json}\r\n")),
        Err(_) => fail_with_reply(format!("ERR cannot encode the section {field}")),
    }
}
