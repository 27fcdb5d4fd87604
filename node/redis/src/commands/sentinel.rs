//! Sentinel discovery.
//!
//! Every ready node accepts writes, so each acts as a sentinel that names itself as the master. Clients list the nodes of
//! their region as sentinels, and ask the next one when a node is down or returns an error. The `failover` module
//! publishes the events.

use bytes::Bytes;

use super::arguments::{escape_for_error_message, uppercase_keyword, wrong_arity_error};
use crate::address::HostPort;
use crate::connection::Connection;
use crate::error::{CommandResult, LOADING_ERROR, fail_with_reply};
use crate::protocol::Reply;

impl Connection {
    pub(super) fn run_sentinel_command(&self, action: &[u8], arguments: &[Bytes]) -> CommandResult {
        let shared = &self.client_context.server_state;
        if !shared.can_be_master() {
            return fail_with_reply(LOADING_ERROR);
        }
        let master_name = &shared.config.sentinel_master_name;
        let address = &self.advertised_address;
        match (uppercase_keyword(action).as_ref(), arguments) {
            ("MASTERS", []) => Ok(Reply::Array(vec![describe_master(master_name, address)])),
            ("GET-MASTER-ADDR-BY-NAME", [name]) if name != master_name => Ok(Reply::NilArray),
            ("GET-MASTER-ADDR-BY-NAME", [_]) => Ok(Reply::Array(vec![
                Reply::bulk(address.host.clone()),
                Reply::bulk(address.port.to_string()),
            ])),
            ("MASTER" | "REPLICAS" | "SLAVES" | "SENTINELS", [name]) if name != master_name => {
                fail_with_reply("ERR No such master with that name")
            }
            ("MASTER", [_]) => Ok(describe_master(master_name, address)),
            // A node does not know the Redis addresses of other nodes. After an empty reply, clients use
            // their configured list.
            ("REPLICAS" | "SLAVES" | "SENTINELS", [_]) => Ok(Reply::Array(Vec::new())),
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
}

fn describe_master(name: &str, address: &HostPort) -> Reply {
    let fields = [
        ("name", name),
        ("ip", &address.host),
        ("port", &address.port.to_string()),
        ("runid", ""),
        ("flags", "master"),
        ("role-reported", "master"),
        ("config-epoch", "0"),
        ("num-slaves", "0"),
        ("num-other-sentinels", "0"),
        ("quorum", "1"),
    ];
    Reply::Map(fields.map(|(field, value)| (Reply::bulk(field), Reply::bulk(value.to_owned()))).into())
}
