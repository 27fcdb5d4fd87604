use super::{Script, check, run};
use crate::redis::protocol::{Reply, Version};

fn execute(parts: &[&[u8]]) -> Reply {
    match parts {
        [b"echo", text] => Reply::bulk(text.to_vec()),
        [b"ping"] => Reply::word("PONG"),
        [b"get", _] => Reply::Nil,
        [b"incr", _] => Reply::Error("ERR value is not an integer or out of range".to_owned()),
        [b"many"] => Reply::Set(vec![Reply::bulk("member"); 20_000]),
        _ => Reply::Integer(parts.len() as i64),
    }
}

/// Returns the RESP2 reply on one line.
fn eval(text: &str) -> String {
    let script = Script { text: text.as_bytes(), keys: &[b"k"], arguments: &[b"a", b"17"] };
    let mut out = Vec::new();
    run(&script, &mut execute).write(Version::Two, &mut out);
    String::from_utf8_lossy(&out).replace("\r\n", " ").trim_end().to_owned()
}

#[track_caller]
fn assert_fails(text: &str, message: &str) {
    let reply = eval(text);
    assert!(reply.starts_with("-ERR") && reply.contains(message), "{text}: {reply:.300}");
    assert_eq!(eval("return redis.call('ping')"), "+PONG", "after {text}");
}

#[test]
fn replies_match_redis() {
    for case in include_str!("redis_replies.txt").split("\n\n").skip(1) {
        let (text, expected) = case.trim_end().split_once('\n').unwrap();
        assert_eq!(eval(text), expected, "{text}");
    }
}

#[test]
fn each_command_runs_once_up_to_the_limit() {
    let mut calls = 0;
    let script = Script { text: b"for i = 1, 10001 do redis.call('ping') end", keys: &[], arguments: &[] };
    let reply = run(&script, &mut |_| {
        calls += 1;
        Reply::OK
    });
    assert_eq!(calls, 10_000);
    assert!(matches!(reply, Reply::Error(message) if message.contains("at most 10000 commands")));
}

#[test]
fn check_compiles_without_running() {
    assert_eq!(check(b"error('not run')"), Ok(()));
    assert_eq!(check(b"#!lua flags=allow-oom\nreturn 1"), Ok(()));
    for text in ["return (", "\x1bLua", "#!lua", "#!js\n", "#!lua x\n", "#!lua flags=no-writes\n"] {
        assert!(check(text.as_bytes()).is_err(), "{text}");
    }
    assert_fails("#!lua\nerror('x')", "on @user_script:2.");
}

#[test]
fn the_host_is_out_of_reach() {
    let names = "os io debug package require dofile load loadstring getfenv setfenv coroutine newproxy print";
    for name in names.split(' ') {
        assert_fails(&format!("return {name}"), "nonexistent global variable");
    }
}

#[test]
fn no_state_leaks_between_scripts() {
    let hidden = "return {getmetatable(''), getmetatable(_G), getmetatable(redis)}";
    assert_eq!(eval(hidden), "*3 $-1 $-1 $-1");
    let write = "rawset(_G, 'x', 1) rawset(string, 'len', 1) table.insert(cjson, 1) KEYS[2] = 1 return x";
    assert_eq!(eval(write), ":1");
    assert_eq!(eval("return {rawget(_G, 'x') == nil, string.len('ab'), #cjson, #KEYS}"), "*4 :1 :2 :0 :1");

    let seed_and_draw = || {
        eval("math.randomseed(1)");
        eval("return math.random(1e9)")
    };
    assert_ne!(seed_and_draw(), seed_and_draw());
}

#[test]
fn endless_scripts_are_stopped() {
    let endless = "function() while true do end end";
    assert_fails("while true do end", "instructions");
    assert_fails(&format!("while true do pcall({endless}) end"), "instructions");
    assert_fails(&format!("xpcall({endless}, {endless})"), "instructions");
}

#[test]
fn memory_is_bounded() {
    assert_fails("local s = 'x' while true do s = s .. s end", "memory");
    let shared = "local s, t = ('x'):rep(2^20), {} for i = 1, 40 do t[i] = s end";
    assert_fails(&format!("{shared} return t"), "reply is larger");
    assert_fails(&format!("{shared} redis.call(unpack(t))"), "command has at most");
    assert_fails(&format!("{shared} cjson.encode(t)"), "memory");
    assert_fails(&format!("{shared} cmsgpack.pack(t)"), "memory");
    assert_fails(&format!("{shared} struct.pack(('s'):rep(40), unpack(t))"), "memory");
}

#[test]
fn recursion_is_bounded() {
    assert_fails("local t = {} t[1] = t return t", "stack limit");
    assert_fails("local t = {} t[1] = t cjson.encode(t)", "excessive nesting");
    assert_fails("cjson.decode(('['):rep(1e5))", "recursion limit");
    assert_fails(r"cmsgpack.unpack(('\145'):rep(1e5))", "nested too deeply");
    assert_fails("string.find(('a'):rep(3e5), ('a?'):rep(3e5))", "pattern is longer");
    assert_fails("local function f() return 1 + f() end f()", "stack overflow");
}

#[test]
fn long_lists_work_or_fail_cleanly() {
    assert_eq!(eval("return #redis.call('many')"), ":20000");
    assert_eq!(eval("return redis.call('del', unpack(redis.call('many'), 1, 7900))"), ":7901");
    assert_fails("unpack({}, -2^31, 2^31 - 1)", "too many results");
    assert_fails(r"cmsgpack.unpack(('\160'):rep(1e4))", "too many results");
    for extra in (0..200).step_by(5) {
        let extra = "'k', ".repeat(extra);
        let reply = eval(&format!("return redis.call({extra} unpack(redis.call('many'), 1, 7900))"));
        assert!(reply.starts_with([':', '-']), "{reply}");
    }
}
