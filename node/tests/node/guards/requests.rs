//! Tests the guards on every RPC and Redis command. A test fails if an RPC is missing from the node's role
//! table, or a command from the tables here.

use std::collections::BTreeSet;

use prost::Message;
use sojourn_node::access::{METHODS, Role};
use sojourn_proto::FILE_DESCRIPTOR_SET;

use super::lab::{ADMIN, FOREIGN, Lab, OWN, grant};
use super::probe::{Outcome, of_reply, of_status};
use crate::access::{call, reason};
use crate::redis::Redis;
use crate::support::nodes::until;

/// The RPCs that are exempt from rate limiting, each with the reason. Operator RPCs are exempt too.
const UNLIMITED_METHODS: [(&str, &str); 2] = [
    ("/Pipeline", "each request on it counts"),
    ("Layout", "client libraries need the layout to route requests at all"),
];

/// The Redis commands that require each role. The test adds placeholder arguments to commands listed without
/// them.
const COMMANDS: [(Role, &str); 4] = [
    (
        Role::Read,
        "GET,EXISTS,HGETALL,MGET,STRLEN,GETRANGE,HGET,HMGET,HEXISTS,HSTRLEN,HLEN,HKEYS,HVALS,SMEMBERS,SISMEMBER,\
         SMISMEMBER,SCARD,TOUCH,TYPE,TTL,PTTL,EXPIRETIME,PEXPIRETIME,WATCH,DBSIZE,EVAL return 0,EVALSHA 1 0,\
         SCRIPT LOAD return,SCRIPT EXISTS 1,INFO logout_rules",
    ),
    (
        Role::App,
        "SET,EXPIRE,SETEX,DEL,PSETEX,SETNX,GETSET,GETDEL,GETEX,MSET,MSETNX,APPEND,SETRANGE,INCR,DECR,INCRBY,DECRBY,\
         HSET,HMSET,HSETNX,HINCRBY,HDEL,SADD,SREM,UNLINK,PEXPIRE,EXPIREAT,PEXPIREAT,PERSIST,RENAME,RENAMENX,\
         SCRIPT FLUSH,PUBLISH,PUBSUB NUMPAT,SUBSCRIBE,PSUBSCRIBE",
    ),
    (Role::Export, "KEYS,SCAN"),
    (Role::Admin, "FLUSHDB,FLUSHALL"),
];

const BEFORE_LOGIN: &str = "AUTH,HELLO,QUIT,RESET";

/// The Redis commands that require no role, each group with the reason.
const COMMANDS_WITHOUT_ROLE: [(&str, &str); 4] = [
    (BEFORE_LOGIN, "they log in and out"),
    ("MULTI,EXEC,DISCARD", "each queued command is checked"),
    ("UNWATCH,UNSUBSCRIBE,PUNSUBSCRIBE,SELECT,CLIENT", "they change only the connection"),
    (
        "PING,ECHO,TIME,ROLE,SENTINEL,COMMAND,CONFIG,INFO",
        "clients need them to connect, and they show no keys",
    ),
];

const EVERY_ROLE: &str = "'app', 'watch', 'export', 'admin'";
const SLOW: &str = "[[limit]]\nclient = 'script'\ncalls_per_second_max = 1\n";

#[tokio::test(flavor = "multi_thread")]
async fn every_rpc_is_checked_for_its_grant_and_its_rate() {
    let lab =
        Lab::start(&(grant("grpc", FOREIGN, EVERY_ROLE) + &grant("script", OWN, EVERY_ROLE) + SLOW)).await;
    let [stranger, tenant, slow] =
        ["feed", "grpc", "script"].map(|name| lab.daemon.world.channel_as(0, name));
    let files = prost_types::FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap().file;
    let services =
        files.iter().flat_map(|file| file.service.iter().map(move |service| (file.package(), service)));
    let paths = services.flat_map(|(package, service)| {
        service.method.iter().map(move |method| format!("/{package}.{}/{}", service.name(), method.name()))
    });
    for path in &paths.collect::<Vec<_>>() {
        let Some((_, role)) = METHODS.iter().find(|(known, _)| known == path) else {
            let rejected = call(&lab.node.channel, path, OWN).await.unwrap_err();
            assert_eq!(reason(&rejected), "NODE_CERTIFICATE_REQUIRED", "{path} has no role");
            continue;
        };
        assert_eq!(of_status(call(&stranger, path, OWN).await), Outcome::Denied, "{path}");
        if role.is_some() {
            assert_eq!(of_status(call(&tenant, path, OWN).await), Outcome::Denied, "{path}");
        }
        if *role != Some(Role::Operate) && !UNLIMITED_METHODS.iter().any(|(part, _)| path.contains(part)) {
            // Send no namespace to RPCs that need no role, because their first field is something else.
            let namespace = if role.is_some() { OWN } else { "" };
            until(path, async || of_status(call(&slow, path, namespace).await) == Outcome::Throttled).await;
        }
    }
}

/// Splits `command` into its parts, and pads it with placeholder arguments up to its arity.
async fn with_arguments(admin: &mut Redis, command: &'static str) -> Vec<&'static str> {
    let mut parts: Vec<&str> = command.split(' ').collect();
    let info = admin.ask(&format!("COMMAND INFO {}", parts[0])).await;
    let arity: isize = info.split(' ').nth(1).unwrap().parse().unwrap();
    parts.resize(parts.len().max(arity.unsigned_abs()), "1");
    parts
}

#[tokio::test(flavor = "multi_thread")]
async fn every_redis_command_is_checked_for_its_login_its_grant_and_its_rate() {
    let grants =
        [grant("grpc", FOREIGN, EVERY_ROLE), grant("script", "*", EVERY_ROLE), grant("redis", OWN, "'read'")];
    let lab = Lab::start(&(grants.concat() + &grant("http", OWN, "'app'") + SLOW)).await;
    let mut admin = lab.redis_as(ADMIN).await;
    let rows =
        COMMANDS.iter().map(|(_, names)| names).chain(COMMANDS_WITHOUT_ROLE.iter().map(|(names, _)| names));
    let rows: Vec<&str> = rows.flat_map(|names| names.split(',')).collect();
    let names: BTreeSet<&str> = rows.iter().filter_map(|command| command.split(' ').next()).collect();
    assert_eq!(admin.ask("COMMAND LIST").await.to_uppercase().split(' ').collect::<BTreeSet<_>>(), names);

    for command in rows.into_iter().filter(|command| !BEFORE_LOGIN.split(',').any(|name| name == *command)) {
        let parts = with_arguments(&mut admin, command).await;
        assert_eq!(
            of_reply(Redis::connect(&lab.redis).await.call(&parts).await),
            Outcome::Rejected,
            "{command}"
        );
    }
    for (role, command) in
        COMMANDS.iter().flat_map(|(role, names)| names.split(',').map(move |command| (*role, command)))
    {
        let parts = with_arguments(&mut admin, command).await;
        let run = async |user| of_reply(lab.redis_as(user).await.call(&parts).await);
        assert_eq!(run(ADMIN).await, Outcome::Served, "{command}");
        assert_eq!(run("feed").await, Outcome::Denied, "{command} without a grant");
        lab.until_audited(&[("client", "feed"), ("method", parts[0]), ("outcome", "NOT_GRANTED")]).await;
        assert_eq!(run("redis").await == Outcome::Served, role == Role::Read, "{command} with the role read");
        assert_eq!(
            run("http").await == Outcome::Served,
            matches!(role, Role::Read | Role::App),
            "{command} with the role app"
        );
        until(command, async || run("script").await == Outcome::Throttled).await;
        if role == Role::Export {
            lab.until_audited(&[("client", ADMIN), ("method", parts[0]), ("outcome", "OK")]).await;
        }
        // Subscriptions do not belong to a database, so grants are checked for each message instead.
        if !command.contains("SUBSCRIBE") {
            assert_eq!(run("grpc").await, Outcome::Denied, "{command} of another tenant");
        }
        if role != Role::Read {
            assert_denied_indirectly(&mut lab.redis_as("redis").await, &parts).await;
        }
    }
}

/// Asserts that a read-only client cannot run the command through a script or a transaction either.
async fn assert_denied_indirectly(reader: &mut Redis, parts: &[&str]) {
    let from_script =
        reader.call(&[&["EVAL", "return redis.pcall(unpack(ARGV))", "0"], parts].concat()).await.unwrap();
    assert!(
        from_script.starts_with("NOPERM") || from_script.contains("not allowed"),
        "{parts:?}: {from_script}"
    );
    reader.ask("MULTI").await;
    reader.call(parts).await;
    let executed = reader.ask("EXEC").await;
    assert!(executed.starts_with("NOPERM") || executed.starts_with("EXECABORT"), "{parts:?}: {executed}");
}
