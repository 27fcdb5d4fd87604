//! Sentinel discovery.
//!
//! Every ready node accepts writes, so each acts as a sentinel that names itself as the master. Clients list the nodes of
//! their region as sentinels, and ask the next one when a node is down or returns an error.

use bytes::Bytes;

use super::arguments::{name_of, text, wrong_count};
use crate::address::Address;
use crate::connection::Connection;
use crate::error::{Answer, error};
use crate::protocol::Reply;

impl Connection {
    pub(super) fn sentinel(&self, action: &[u8], arguments: &[Bytes]) -> Answer {
        let shared = &self.client.shared;
        shared.check_ready()?;
        let master_name = &shared.config.sentinel_master_name;
        let advertised = Address::parse(&shared.config.advertise);
        let address = advertised.as_ref().unwrap_or(&self.local_address);
        match (name_of(action).as_ref(), arguments) {
            ("MASTERS", []) => Ok(Reply::Array(vec![describe_master(master_name, address)])),
            ("GET-MASTER-ADDR-BY-NAME", [name]) if name != master_name => Ok(Reply::NilArray),
            ("GET-MASTER-ADDR-BY-NAME", [_]) => Ok(Reply::Array(vec![
                Reply::bulk(address.host.clone()),
                Reply::bulk(address.port.to_string()),
            ])),
            ("MASTER" | "REPLICAS" | "SLAVES" | "SENTINELS", [name]) if name != master_name => {
                error("ERR No such master with that name")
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
            ) => wrong_count(&format!("sentinel|{}", known.to_ascii_lowercase())),
            _ => error(format!("ERR unknown subcommand '{}' for SENTINEL", text(action))),
        }
    }
}

fn describe_master(name: &str, address: &Address) -> Reply {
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
