//! Commands about the connection and the server, most of them sent by clients when they connect.

use bytes::Bytes;

use super::arguments::{integer, name_of, text};
use crate::redis::connection::Connection;
use crate::redis::error::{Answer, SYNTAX, error};
use crate::redis::keyspace::DATABASES;
use crate::redis::protocol::{Reply, Version};

/// The version of Redis whose commands these are: clients choose by it.
const REDIS_VERSION: &str = "7.0.0";

/// The setting for events of keys.
const EVENTS: &str = "NOTIFY-KEYSPACE-EVENTS";

impl Connection {
    /// The answer to a command about the connection or the server. None: it is about keys.
    pub(super) fn of_connection(&mut self, name: &str, parts: &[Bytes]) -> Option<Answer> {
        Some(match (name, parts) {
            ("PING", []) => Ok(Reply::word("PONG")),
            ("PING" | "ECHO", [message]) => Ok(Reply::Bulk(message.clone())),
            ("QUIT", _) => {
                self.is_over = true;
                Ok(Reply::OK)
            }
            ("RESET", []) => {
                self.reset();
                Ok(Reply::word("RESET"))
            }
            ("AUTH", [password]) => self.log_in(b"default", password),
            ("AUTH", [user, password]) => self.log_in(user, password),
            ("HELLO", _) => self.hello(parts),
            ("SELECT", [database]) => self.select(database),
            ("CLIENT", [action, rest @ ..]) => self.client(&name_of(action), rest),
            ("INFO", _) => Ok(Reply::Text(info())),
            ("COMMAND", [action, ..]) if name_of(action) != "DOCS" => error(unknown("COMMAND", action)),
            ("COMMAND", _) => Ok(Reply::Array(Vec::new())),
            ("CONFIG", [action, names @ ..]) if name_of(action) == "GET" => Ok(settings(names)),
            // Who listens is told whatever is set.
            ("CONFIG", [action, name, _]) if name_of(action) == "SET" && name_of(name) == EVENTS => {
                Ok(Reply::OK)
            }
            ("CONFIG", [action, ..]) => error(unknown("CONFIG", action)),
            ("PING" | "ECHO" | "AUTH" | "SELECT" | "CLIENT" | "CONFIG", _) => {
                error(format!("ERR wrong number of arguments for '{}' command", name.to_lowercase()))
            }
            _ => return None,
        })
    }

    /// `HELLO [version [AUTH user password] [SETNAME name]]`
    fn hello(&mut self, parts: &[Bytes]) -> Answer {
        let version = match parts.first().map(|version| &**version) {
            None => self.version,
            Some(b"2") => Version::Two,
            Some(b"3") => Version::Three,
            Some(_) => return error("NOPROTO unsupported protocol version"),
        };
        let mut rest = parts.get(1..).unwrap_or_default();
        while let [option, after @ ..] = rest {
            rest = match (name_of(option).as_ref(), after) {
                ("AUTH", [user, password, after @ ..]) => {
                    self.log_in(user, password)?;
                    after
                }
                ("SETNAME", [name, after @ ..]) => {
                    self.set_name(name)?;
                    after
                }
                _ => return error(SYNTAX),
            };
        }
        if !self.is_admitted() {
            return error(
                "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the same time",
            );
        }
        self.version = version;
        let number = if version == Version::Three { 3 } else { 2 };
        let facts = [
            ("server", Reply::bulk("redis")),
            ("version", Reply::bulk(REDIS_VERSION)),
            ("proto", Reply::Integer(number)),
            ("id", Reply::Integer(self.id)),
            ("mode", Reply::bulk("standalone")),
            ("role", Reply::bulk("master")),
            ("modules", Reply::Array(Vec::new())),
        ];
        Ok(Reply::Map(facts.into_iter().map(|(name, fact)| (Reply::bulk(name), fact)).collect()))
    }

    fn select(&mut self, database: &[u8]) -> Answer {
        match u32::try_from(integer(database)?) {
            Ok(database) if database < DATABASES => {
                self.database = database;
                Ok(Reply::OK)
            }
            _ => error("ERR DB index is out of range"),
        }
    }

    fn client(&mut self, action: &str, parts: &[Bytes]) -> Answer {
        match (action, parts) {
            ("SETNAME", [name]) => self.set_name(name),
            ("GETNAME", []) if self.name.is_empty() => Ok(Reply::Nil),
            ("GETNAME", []) => Ok(Reply::Bulk(self.name.clone())),
            ("ID", []) => Ok(Reply::Integer(self.id)),
            ("SETINFO", [_, _]) => Ok(Reply::OK),
            // Of all others clients take an error for "not here".
            _ => error(unknown("CLIENT", action.as_bytes())),
        }
    }

    fn set_name(&mut self, name: &Bytes) -> Answer {
        if !name.iter().all(u8::is_ascii_graphic) {
            return error("ERR Client names cannot contain spaces, newlines or special characters.");
        }
        self.name = name.clone();
        Ok(Reply::OK)
    }
}

/// Spring asks whether deletions and ends are told.
fn settings(names: &[Bytes]) -> Reply {
    let is_asked = names.iter().any(|name| name_of(name) == EVENTS);
    let events = is_asked.then(|| (Reply::bulk(EVENTS.to_lowercase()), Reply::bulk("gxKE")));
    Reply::Map(events.into_iter().collect())
}

fn unknown(command: &str, action: &[u8]) -> String {
    format!("ERR unknown subcommand '{}' of {command}", text(action))
}

/// What clients look for before they send commands.
fn info() -> String {
    format!(
        "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\nserver_name:sojourn\r\n\
         # Persistence\r\nloading:0\r\n# Replication\r\nrole:master\r\nconnected_slaves:0\r\n"
    )
}
