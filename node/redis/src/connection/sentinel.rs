//! Sentinel discovery.
//!
//! Every ready node accepts writes, so each acts as a sentinel that normally names itself as the master. Clients list
//! the nodes of their region as sentinels or discover them, and ask the next one when a node is down or returns an
//! error. The `failover` module publishes the events, and explains when a node names another.

use std::net::IpAddr;

use bytes::Bytes;
use sojourn_model::session::ReplicaId;

use super::Connection;
use crate::address::HostPort;
use crate::commands::{escape_for_error_message, uppercase_keyword, wrong_arity_error};
use crate::error::{CommandResult, LOADING_ERROR, fail_with_reply};
use crate::protocol::Reply;

/// What a connection has asked this sentinel.
#[derive(Default)]
pub(super) struct SentinelHistory {
    named_master: Option<ReplicaId>,
    has_listed_sentinels: bool,
}

impl Connection {
    pub(super) fn run_sentinel_command(&mut self, action: &[u8], arguments: &[Bytes]) -> CommandResult {
        let shared = self.client_context.server_state.clone();
        if !shared.can_be_master() {
            return fail_with_reply(LOADING_ERROR);
        }
        let master_name = &shared.config.sentinel_master_name;
        match (uppercase_keyword(action).as_ref(), arguments) {
            ("MASTERS", []) => Ok(Reply::Array(vec![self.describe_master(master_name)])),
            ("GET-MASTER-ADDR-BY-NAME", [name]) if name != master_name => Ok(Reply::NilArray),
            ("GET-MASTER-ADDR-BY-NAME", [_]) => {
                let HostPort { host, port } = self.choose_master();
                Ok(Reply::Array(vec![Reply::bulk(host), Reply::bulk(port.to_string())]))
            }
            ("MASTER" | "REPLICAS" | "SLAVES" | "SENTINELS", [name]) if name != master_name => {
                fail_with_reply("ERR No such master with that name")
            }
            ("MASTER", [_]) => Ok(self.describe_master(master_name)),
            ("REPLICAS" | "SLAVES", [_]) => Ok(Reply::Array(Vec::new())),
            ("SENTINELS", [_]) => {
                self.keep_named_master();
                let sentinels = shared.other_sentinels(&self.advertised_address);
                Ok(Reply::Array(sentinels.values().map(describe_sentinel).collect()))
            }
            (
                known @ ("MASTERS"
                | "GET-MASTER-ADDR-BY-NAME"
                | "MASTER"
                | "REPLICAS"
                | "SLAVES"
                | "SENTINELS"),
                _,
            ) => wrong_arity_error(&format!("sentinel|{}", known.to_ascii_lowercase())),
            _ => fail_with_reply(format!(
                "ERR unknown subcommand '{}' for SENTINEL",
                escape_for_error_message(action)
            )),
        }
    }

    fn client_host(&self) -> Option<IpAddr> {
        HostPort::parse(&self.peer_address)?.ip()
    }

    fn choose_master(&mut self) -> HostPort {
        let shared = &self.client_context.server_state;
        let assigned = self.client_host().and_then(|host| shared.sentinels.lock().master_of(host));
        if let Some(master) = assigned
            && let Some(address) = shared.other_sentinels(&self.advertised_address).remove(&master)
        {
            self.sentinel_history.named_master = assigned;
            return address;
        }
        self.sentinel_history.named_master = shared.verdicts.borrow().region.local_replica;
        self.advertised_address.clone()
    }

    /// Asks all sentinels to name the master that this connection has just been given.
    fn keep_named_master(&mut self) {
        let is_polling = std::mem::replace(&mut self.sentinel_history.has_listed_sentinels, true);
        let Some((host, master)) = self.client_host().zip(self.sentinel_history.named_master.take()) else {
            return;
        };
        let shared = &self.client_context.server_state;
        // A client that cannot reach another node asks again on new connections, which must not prolong the referral.
        if is_polling || Some(master) == shared.verdicts.borrow().region.local_replica {
            shared.sentinels.lock().assign_master(host, master, shared.env.clock.monotonic());
            shared.pubsub_broker.report_news();
        }
    }

    /// Always describes this node. The clients that use this reply stay with one sentinel.
    fn describe_master(&self, name: &str) -> Reply {
        let address = &self.advertised_address;
        let other_sentinels = self.client_context.server_state.other_sentinels(address).len();
        describe(&[
            ("name", name),
            ("ip", &address.host),
            ("port", &address.port.to_string()),
            ("runid", ""),
            ("flags", "master"),
            ("role-reported", "master"),
            ("config-epoch", "0"),
            ("num-slaves", "0"),
            ("num-other-sentinels", &other_sentinels.to_string()),
            ("quorum", "1"),
        ])
    }
}

fn describe_sentinel(address: &HostPort) -> Reply {
    describe(&[
        ("name", &address.to_string()),
        ("ip", &address.host),
        ("port", &address.port.to_string()),
        ("runid", ""),
        ("flags", "sentinel"),
    ])
}

fn describe(fields: &[(&'static str, &str)]) -> Reply {
    Reply::Map(
        fields.iter().map(|&(field, value)| (Reply::bulk(field), Reply::bulk(value.to_owned()))).collect(),
    )
}
